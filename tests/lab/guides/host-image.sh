#!/usr/bin/env bash
# Builds a Debian image with systemd and Python, for systemd.sh and docker.sh. Needs root, Docker and
# debootstrap.
#   host-image.sh NAME
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf --one-file-system "$dir"' EXIT
debootstrap --variant=minbase --include=systemd-sysv,dbus,procps,sudo,curl,jq,python3,bind9-dnsutils \
    "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$dir/root" >"$dir/log" || { tail "$dir/log" >&2; exit 1; }
tar --create --directory "$dir/root" . | docker import - "$1"
