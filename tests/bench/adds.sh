#!/usr/bin/env bash
# What chisme adds to a program that uses tokio: crates, build time of a debug build, and size of the release binary.
# Builds everything from the start, three times: 6 minutes on two cores.
set -euo pipefail
here=$(cd "$(dirname "$0")/../.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
unset CARGO_TARGET_DIR

# program NAME [DEPENDENCY]: sets crates, seconds (of both processors together) and bytes.
program() {
    mkdir -p "$work/$1/src"
    cd "$work/$1"
    cat >Cargo.toml <<TOML
[package]
name = "program"
version = "0.1.0"
edition = "2024"
[profile.release]
strip = true
[dependencies]
tokio = { version = "1", features = ["macros", "net", "rt-multi-thread", "signal", "time"] }
${2:-}
TOML
    if [ -n "${2:-}" ]; then
        cat >src/main.rs <<'RUST'
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cookie = chisme::Cookie::new(&std::env::var("CHISME_COOKIE")?)?;
    let builder = chisme::Cluster::builder("web-1@web.example.com").cookie(cookie);
    let cluster = builder.seed("web.example.com").start().await?;
    let _registered = cluster.register(chisme::Service::new("web", 80)).await?;
    tokio::signal::ctrl_c().await?;
    println!("{:?}", cluster.instances("web"));
    Ok(())
}
RUST
    else
        cat >src/main.rs <<'RUST'
#[tokio::main]
async fn main() -> std::io::Result<()> {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await?;
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    println!("{:?}", socket.local_addr());
    tokio::signal::ctrl_c().await
}
RUST
    fi
    cargo fetch --quiet
    crates=$(cargo tree --edges normal,build --prefix none | sed 's/ (.*//' | sort -u | wc -l)
    local TIMEFORMAT='%U %S'
    seconds=$({ time cargo build --quiet 2>/dev/null; } 2>&1 | awk '{ print $1 + $2 }')
    cargo build --quiet --release
    bytes=$(stat -c %s target/release/program)
}

program alone
base_crates=$crates base_seconds=$seconds base_bytes=$bytes
for kind in chisme "chisme without dns"; do
    features=""
    [ "$kind" = chisme ] || features=", default-features = false"
    program "${kind// /-}" "chisme = { path = \"$here/crates/chisme\"$features }"
    awk -v kind="$kind" -v c=$((crates - base_crates)) -v s="$seconds" -v t="$base_seconds" -v b=$((bytes - base_bytes)) \
        'BEGIN { printf "%-20s adds %d crates, %.0f s of CPU time, %.1f MB\n", kind, c, s - t, b / 1e6 }'
done
