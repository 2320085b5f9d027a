#!/usr/bin/env bash
# Builds the `chisme` packages from one static binary:
#   build.sh image          the container image `chisme`, for Docker
#   build.sh deb [FOLDER]   a Debian package, into FOLDER or the current directory
#   build.sh binary         only the binary; prints its path
#   build.sh notices        only the third-party notices; prints their path
# The first run compiles cargo-auditable and cargo-about into target/tools.
# BINARY=FILE: packages that binary instead of building one.
# NOTICES=FILE: packages those notices instead of generating them.
# DEB_MAINTAINER='NAME <EMAIL>': the maintainer of the Debian package.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../../.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# install_tool CRATE@VERSION [OPTION...]: installs a tool with Cargo, unless that version is already
# installed.
install_tool() {
    # Use a debug build, because optimising a tool would cost more time than it saves.
    cargo install --locked --debug --config profile.dev.debug=false --root "$target/tools" "$@" >&2
}

# Builds the binary with its dependency list embedded for `cargo audit bin`. On Linux, the binary is
# statically linked.
build_binary() {
    local host libc flags=
    host=$(rustc --print host-tuple)
    [ "$(uname -s)" != Linux ] || flags="-C target-feature=+crt-static"
    # Packed relocations save 340 kB, but need glibc 2.36 or later in a static binary.
    if libc=$(getconf GNU_LIBC_VERSION 2>/dev/null) && printf 'glibc 2.36\n%s\n' "$libc" | sort -CV; then
        flags+=" -C link-arg=-Wl,-z,pack-relative-relocs"
    fi
    # Merge identical functions and strings. That needs LLD, which Rust uses only for this target.
    if [ "$host" = x86_64-unknown-linux-gnu ]; then
        flags+=" -C link-arg=-Wl,--icf=all,-O2"
    fi
    install_tool cargo-auditable@0.7.8
    # Keep the builder's home directory out of the panic messages, which also saves 45 kB.
    local sources
    for sources in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/; do
        [[ $sources == *' '* ]] || flags+=" --remap-path-prefix=$sources="
    done
    # chisme logs nothing at the level `trace`, so leave out what its dependencies log there.
    local features=tracing/release_max_level_debug
    # Pass --target to keep RUSTFLAGS away from build scripts and proc macros, which cannot be
    # static.
    RUSTFLAGS=$flags "$target/tools/bin/cargo-auditable" auditable build --profile dist --locked --target "$host" \
        --manifest-path "$root/Cargo.toml" --package chisme-cli --features "$features" >&2
    binary=$target/$host/dist/chisme
}

generate_notices() {
    local inputs=("$root"/Cargo.{lock,toml} "$root"/crates/chisme*/Cargo.toml "$here"/{about.toml,notices.hbs,build.sh})
    notices=$target/THIRD-PARTY-NOTICES
    # Reuse up-to-date notices, because generating them takes a minute.
    if [ -f "$notices" ] && [ -z "$(find "${inputs[@]}" -newer "$notices")" ]; then return; fi
    # Build spdx and regex-automata with optimisations. Otherwise, matching the licence texts takes
    # minutes.
    install_tool cargo-about@0.9.3 --features cli --config profile.dev.debug-assertions=false \
        --config profile.dev.package.spdx.opt-level=3 --config profile.dev.package.regex-automata.opt-level=1
    # Fetch first, so that --frozen can read licence texts from the locked crates rather than from
    # their repositories.
    cargo fetch --locked --manifest-path "$root/Cargo.toml"
    "$target/tools/bin/cargo-about" generate --frozen --fail --config "$here/about.toml" \
        --manifest-path "$here/../Cargo.toml" --target "$(rustc --print host-tuple)" \
        --output-file "$work/notices" "$here/notices.hbs" >&2
    [ "$(uname -s)" != Linux ] || libc_notice >>"$work/notices"
    mv "$work/notices" "$notices"
}

libc_notice() {
    local lgpl=/usr/share/common-licenses/LGPL-2.1
    cat <<END

================================================================================
GNU Lesser General Public License 2.1 or later (LGPL-2.1-or-later)

  The GNU C Library, $(getconf GNU_LIBC_VERSION), is linked statically: https://sourceware.org/glibc/
  To link another version, rebuild chisme from its source code with \`build.sh binary\`.
--------------------------------------------------------------------------------

END
    # Include the full LGPL text if the host has a copy. The Debian and Ubuntu hosts that build
    # releases do.
    if [ -f "$lgpl" ]; then cat "$lgpl"; else echo https://www.gnu.org/licenses/lgpl-2.1.txt; fi
}

# install_licences FOLDER: copies the licences and third-party notices into FOLDER.
install_licences() {
    install -Dm644 "$notices" "$1/THIRD-PARTY-NOTICES"
    install -m644 "$root/LICENSE-APACHE" "$root/LICENSE-MIT" "$1"
}

image() {
    local image=${CHISME_IMAGE:-chisme} size
    install -D "$binary" "$work/chisme"
    install_licences "$work/doc"
    gzip -9n "$work/doc/THIRD-PARTY-NOTICES"
    mkdir -m 700 "$work/empty"
    docker build --quiet --tag "$image" --build-arg "BASE=${BASE:-scratch}" --file "$here/Dockerfile" "$work"
    [ -z "${BASE:-}" ] || return 0
    # Verify that the binary is static by running it in the image, which has no shared libraries.
    docker run --rm "$image" --version >&2 || refuse "$image" "the binary is not static"
    size=$(docker image inspect --format '{{.Size}}' "$image")
    echo "the image $image has $size bytes" >&2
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
    install_licences "$package/usr/share/doc/chisme"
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
    cat >"$package/DEBIAN/postrm" <<'END'
#!/bin/sh
set -e
if [ "$1" = purge ]; then
    rm -rf /var/lib/chisme
fi
END
    chmod 755 "$package"/DEBIAN/{postinst,prerm,postrm}
    dpkg-deb --root-owner-group --build "$package" "${1:-.}"
}

case ${1:-} in
    binary)
        build_binary
        echo "$binary"
        ;;
    notices)
        generate_notices
        echo "$notices"
        ;;
    image | deb)
        binary=${BINARY:-}
        notices=${NOTICES:-}
        [ -n "$binary" ] || build_binary
        [ -n "$notices" ] || generate_notices
        "$@"
        ;;
    *)
        sed -n '2,/^set/s/^# \{0,1\}//p' "$0" >&2
        exit 2
        ;;
esac
