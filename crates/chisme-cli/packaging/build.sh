#!/usr/bin/env bash
# Builds the packages of `chisme` from one static binary:
#   build.sh image          the container image `chisme`, for Docker
#   build.sh deb [FOLDER]   a Debian package, into FOLDER or the present one
#   build.sh wheel [FOLDER] a Python wheel, for `pipx run chisme`; needs `pip install wheel`
#   build.sh binary         only the binary; prints its path
# BINARY=FILE: packages that binary instead of building one.
# DEB_MAINTAINER='NAME <EMAIL>': the maintainer of the Debian package.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../../.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# With a target, the flags do not reach build scripts and procedural macros, which cannot be static.
static_binary() {
    local host
    host=$(rustc -vV | sed -n 's/^host: //p')
    RUSTFLAGS="-C target-feature=+crt-static" cargo build --profile dist --locked --target "$host" \
        --manifest-path "$root/Cargo.toml" --package chisme-cli --features grpc >&2
    echo "${CARGO_TARGET_DIR:-$root/target}/$host/dist/chisme"
}

image() {
    local image=${CHISME_IMAGE:-chisme} size
    install -D "$binary" "$work/chisme"
    mkdir -m 700 "$work/run"
    docker build --quiet --tag "$image" --build-arg "BASE=${BASE:-scratch}" --file "$here/Dockerfile" "$work"
    [ -z "${BASE:-}" ] || return 0
    # Without libraries in the image, only a static binary runs.
    docker run --rm "$image" --version >&2 || refuse "$image" "the binary is not static"
    size=$(docker image inspect --format '{{.Size}}' "$image")
    [ "$size" -lt 10500000 ] || refuse "$image" "it has $size bytes, and 10,500,000 are the limit"
}

refuse() {
    docker image rm --force "$1" >&2
    echo "the image $1 is removed again: $2" >&2
    exit 1
}

deb() {
    local version architecture package
    version=$("$binary" --version | cut -d' ' -f2)
    architecture=$(dpkg --print-architecture)
    package=$work/package
    install -D "$binary" "$package/usr/bin/chisme"
    mkdir -p "$package/etc/chisme"
    install -Dm644 "$here/systemd/chisme.service" "$package/lib/systemd/system/chisme.service"
    install -Dm644 "$here/systemd/sysusers.conf" "$package/usr/lib/sysusers.d/chisme.conf"
    install -Dm644 "$here/systemd/agent.toml" "$package/usr/share/doc/chisme/agent.toml"
    install -Dm644 "$root/LICENSE-MIT" "$package/usr/share/doc/chisme/copyright"
    "$binary" man "$package/usr/share/man/man1"
    gzip -9n "$package"/usr/share/man/man1/*
    mkdir -p "$package/usr/share/bash-completion/completions" "$package/DEBIAN"
    "$binary" completions bash >"$package/usr/share/bash-completion/completions/chisme"
    cat >"$package/DEBIAN/control" <<END
Package: chisme
Version: $version
Architecture: $architecture
Maintainer: ${DEB_MAINTAINER:-Local build <$(id -un)@localhost>}
Section: net
Priority: optional
Recommends: systemd
Installed-Size: $(du -sk "$package/usr" | cut -f1)
Description: gossip-based cluster membership
 An agent that joins a cluster through DNS seeds, detects failures in seconds,
 and provides service discovery to programs in any language.
END
    cat >"$package/DEBIAN/postinst" <<'END'
#!/bin/sh
set -e
if [ -d /run/systemd/system ]; then
    systemd-sysusers chisme.conf
    systemctl daemon-reload
fi
END
    cat >"$package/DEBIAN/prerm" <<'END'
#!/bin/sh
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
    systemctl disable --now chisme.service
fi
END
    chmod 755 "$package/DEBIAN/postinst" "$package/DEBIAN/prerm"
    dpkg-deb --root-owner-group --build "$package" "${1:-.}"
}

# A wheel is a zip archive: pip copies the programs in its folder `scripts` into the user's PATH. The program needs no
# Python, and no library of the system.
wheel() {
    local version machine package
    version=$("$binary" --version | cut -d' ' -f2)
    machine=$(uname -m)
    package=$work/chisme-$version
    install -D "$binary" "$package/chisme-$version.data/scripts/chisme"
    mkdir "$package/chisme-$version.dist-info"
    cat >"$package/chisme-$version.dist-info/METADATA" <<END
Metadata-Version: 2.1
Name: chisme
Version: $version
Summary: Gossip-based cluster membership and service discovery agent
License: MIT OR Apache-2.0
END
    cat >"$package/chisme-$version.dist-info/WHEEL" <<END
Wheel-Version: 1.0
Generator: build.sh
Root-Is-Purelib: false
Tag: py3-none-manylinux_2_17_$machine
Tag: py3-none-manylinux2014_$machine
Tag: py3-none-musllinux_1_1_$machine
END
    python3 -m wheel pack --dest-dir "${1:-.}" "$package"
}

case ${1:-} in
    binary) static_binary ;;
    image | deb | wheel)
        binary=${BINARY:-$(static_binary)}
        "$@"
        ;;
    *)
        sed -n '2,/^set/s/^# \{0,1\}//p' "$0" >&2
        exit 2
        ;;
esac
