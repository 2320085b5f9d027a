# Helpers for the scripts in .ci, mostly to install tools. Source this from the repository root.

as_root=()
[ "$(id -u)" -eq 0 ] || as_root=(sudo)

# Sets $unpublished to the Cargo arguments that exclude the unpublished workspace members.
exclude_unpublished() {
    local names
    install_missing jq
    names=$(cargo metadata --no-deps --format-version 1 | jq -r '.packages[] | select(.publish == []) | "--exclude=" + .name')
    mapfile -t unpublished <<<"$names"
}

step() { printf '\n== %s\n' "$*"; }

# has COMMAND: succeeds if COMMAND exists. Also searches sbin, which is often missing from a regular
# user's PATH.
has() { PATH=$PATH:/usr/sbin:/sbin command -v "$1" >/dev/null; }

# is_installed PACKAGE: checks for a file that the Debian package provides. Unlike querying dpkg,
# this also works on other distributions.
is_installed() {
    case $1 in
        gcc | libc6-dev) has cc ;;
        g++) has c++ ;;
        iproute2) has ip ;;
        nftables) has nft ;;
        dnsmasq-base) has dnsmasq ;;
        dnsutils) has dig ;;
        e2fsprogs) has mkfs.ext4 ;;
        postgresql) has initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null ;;
        procps) has ps ;;
        python3-pip) python3 -m pip --version >/dev/null 2>&1 ;;
        systemd) has systemd-analyze ;;
        dpkg) has dpkg-deb ;;
        erlang-base) has erlc ;;
        gnuplot-nox) has gnuplot ;;
        prometheus) has promtool ;;
        wine64) [ -x /usr/lib/wine/wine64 ] || has wine64 ;;
        gcc-mingw-w64-x86-64-win32) has x86_64-w64-mingw32-gcc ;;
        faketime) compgen -G '/usr/lib*/*/faketime/libfaketime.so.1' >/dev/null ;;
        *) has "$1" ;;
    esac
}

# install_missing PACKAGE...: installs any of the given Debian packages that are missing.
install_missing() {
    local package missing=()
    for package in "$@"; do
        is_installed "$package" || missing+=("$package")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    echo "installing ${missing[*]}"
    command -v apt-get >/dev/null || { echo "no apt-get here: install these by hand" >&2; return 1; }
    # Take turns with the steps in the background, because apt-get fails if another one runs.
    flock /tmp "${as_root[@]}" apt-get -qq update
    flock /tmp "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
        apt-get -qq install --yes --no-install-recommends "${missing[@]}" >/dev/null
}

# Installs the programs that the ignored end-to-end tests start.
install_test_tools() {
    install_missing procps iproute2 nftables dnsmasq-base dnsutils haproxy chromium python3 curl openssl systemd dpkg \
        prometheus victoria-metrics faketime e2fsprogs
}

require_docker() {
    "${as_root[@]}" docker info >/dev/null || { echo "the container test needs a running Docker engine" >&2; exit 1; }
}

install_cargo_deny() {
    cargo deny --version 2>/dev/null || install_requirements
}

# Installs the tools listed in requirements.txt and adds them to PATH.
install_requirements() {
    install_missing python3 python3-pip
    python3 -m pip install --quiet --root-user-action ignore --no-deps --require-hashes --upgrade --target target/tools -r .ci/requirements.txt
    PATH=$PWD/target/tools/bin:$PATH
}

# actionlint has no official wheel, so install it with micromamba. GitHub's runners lack micromamba
# and use Go instead.
install_actionlint() {
    local version=1.7.12 folder
    folder=$PWD/target/actionlint-$version
    PATH=$folder/bin:$PATH
    if actionlint -version 2>/dev/null | grep -xE "v?$version" >/dev/null; then return; fi
    if has micromamba; then
        micromamba create --yes --quiet --no-deps --prefix "$folder" --channel conda-forge "actionlint=$version" >/dev/null
    elif has go; then
        GOBIN=$folder/bin GOTOOLCHAIN=auto go install "github.com/rhysd/actionlint/cmd/actionlint@v$version"
    else
        echo "cannot install actionlint $version: install it by hand, or install micromamba or Go" >&2
        return 1
    fi
}
