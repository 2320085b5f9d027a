#!/usr/bin/env bash
# Measures one real agent among 1,000 simulated members with ten services each, under ten changes a
# second, 20 blocking queries and 1,000 DNS queries a second.
# catalog.sh [NAMES [SECONDS]], by default 100 service names and 30. With 10 names, each service has
# 1,000 instances. Needs root, ip, nft and python3.
. "$(dirname "$0")/lib.sh"
own_network "$@"
ip route add local 10.0.0.0/16 dev lo
ip address add 192.0.2.1/32 dev lo

names=${1:-100} span=${2:-30}
crowd=${CARGO_TARGET_DIR:-$here/target}/release/examples/crowd
[ -x "$crowd" ] || (cd "$here" && cargo build --release --quiet -p chisme-sim --example crowd)
# The crowd has the simulator's cookie, and port 4747 of all addresses.
CHISME_COOKIE=$(printf 'c0%.0s' {1..32}) net=192.0.2 port=4748

mkfifo "$work/go" "$work/changes"
exec 3<>"$work/go"
"$crowd" 1000 0.1 "$names" <&3 >"$work/changes" &
pids[0]=$!
disown $!
exec 4<"$work/changes"
read -r _ready <&4

start 1 --connect 10.0.0.1:4747 --http 127.0.0.1:8500 --dns 127.0.0.1:8600
CHISME_RUNTIME_DIR=$work/run1 "$CHISME" wait --members 1001 --timeout 2m >/dev/null
# The agent first tests the address of each member.
sleep 10
echo >&3
python3 "$here/tests/bench/catalog_clients.py" "${pids[1]}" "$names" "$span" <&4 | tee -a "${FIGURES:-/dev/null}"
