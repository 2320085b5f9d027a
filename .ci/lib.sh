# Shared by .ci/run and .ci/nightly: installs the tools that are missing. Source it in the root of the repository.

as_root=()
[ "$(id -u)" -eq 0 ] || as_root=(sudo)

step() { printf '\n== %s\n' "$*"; }

# The tools may be in sbin, which is not in everybody's PATH.
has() { PATH=$PATH:/usr/sbin:/sbin command -v "$1" >/dev/null; }

# is_installed PACKAGE: looks for what this Debian package provides, so that other distributions work, too.
is_installed() {
    case $1 in
        gcc | libc6-dev) has cc ;;
        g++) has c++ ;;
        iproute2) has ip ;;
        nftables) has nft ;;
        dnsmasq-base) has dnsmasq ;;
        dnsutils) has dig ;;
        python3-pip) python3 -m pip --version >/dev/null 2>&1 ;;
        systemd) has systemd-analyze ;;
        dpkg) has dpkg-deb ;;
        prometheus) has promtool ;;
        faketime) compgen -G '/usr/lib*/*/faketime/libfaketime.so.1' >/dev/null ;;
        *) has "$1" ;;
    esac
}

# install_missing PACKAGE...
install_missing() {
    local package missing=()
    for package in "$@"; do
        is_installed "$package" || missing+=("$package")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    echo "installing ${missing[*]}"
    command -v apt-get >/dev/null || { echo "no apt-get here: install these by hand" >&2; return 1; }
    "${as_root[@]}" apt-get -qq update
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
        apt-get -qq install --yes --no-install-recommends "${missing[@]}" >/dev/null
}

install_cargo_deny() {
    if cargo deny --version 2>/dev/null; then return; fi
    install_missing python3 python3-pip
    python3 -m pip install --quiet --root-user-action ignore --no-deps --require-hashes --upgrade --target target/tools -r .ci/requirements.txt
    PATH=$PWD/target/tools/bin:$PATH
}
