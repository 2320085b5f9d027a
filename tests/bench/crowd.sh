#!/usr/bin/env bash
# What one real agent pays in a large cluster: the example `crowd` runs the other members in one process, in real time.
# crowd.sh [NODES...], by default 1000; 3 minutes, or 6 minutes and 10 GB with 10000. The host must be fast enough to run them in
# real time, so a larger crowd changes less often. In a network namespace of its own (root, ip and nft).
. "$(dirname "$0")/lib.sh"
own_network "$@"
ip route add local 10.0.0.0/16 dev lo
ip address add 192.0.2.1/32 dev lo
# The crowd has port 4747 of all addresses.
port=4748
nft 'add chain inet chisme out { type filter hook output priority 0; }'

cd "$here"
crowd=${CARGO_TARGET_DIR:-$here/target}/release/examples/crowd
[ -x "$crowd" ] || cargo build --release --quiet -p chisme-sim --example crowd
# The cookie of simulated clusters.
CHISME_COOKIE=$(printf 'c0%.0s' {1..32})

cpu() { cat /proc/"${pids[1]}"/task/*/schedstat | awk '{ sum += $1 } END { printf "%.0f", sum }'; }
sent() { nft list chain inet chisme out | sed -n 's/.* bytes \([0-9]*\).*/\1/p'; }
# pays NAME WHEN [-]: memory, CPU and bytes of the agent in one minute. With `-`, the last two have no target.
pays() {
    local bytes cpu memory
    bytes=$(sent) cpu=$(cpu)
    sleep 60
    # It ends if this host is too slow for it.
    kill -0 "${pids[0]}"
    bytes=$((($(sent) - bytes) / 60))
    cpu=$(awk -v ns=$(($(cpu) - cpu)) 'BEGIN { printf "%.2f", ns / 60e6 }')
    memory=$(sed -n 's/^VmRSS:[^0-9]*\([0-9]*\).*/\1/p' "/proc/${pids[1]}/status" | awk '{ printf "%.1f", $1 / 1024 }')
    report "$2: sent, with headers" "$bytes" B/s "${3:-<= 250 B/s}"
    report "$2: processor time" "$cpu" ms/s "${3:-<= 1 ms/s}"
    report "$2: resident" "$memory" MB "<= 20 MB"
    figure "agent $1.sent" "$bytes" B/s
    figure "agent $1.cpu" "$cpu" ms/s
    figure "agent $1.memory" "$memory" MB
}

# A line in this pipe lets the members come and go.
mkfifo "$work/go"
exec 3<>"$work/go"

for count in "${@:-1000}"; do
    every=$(((count + 499) / 500))
    : >"$work/crowd"
    "$crowd" "$count" "$every" >"$work/crowd" <&3 &
    pids[0]=$!
    disown $!
    until grep -q ready "$work/crowd"; do
        kill -0 "${pids[0]}"
        sleep 1
    done
    net=192.0.2 begun=$(now)
    start 1 --connect 10.0.0.1:4747
    nft add rule inet chisme out ip saddr 192.0.2.1 counter
    seen=0
    until [ "${seen:-0}" -gt "$count" ]; do
        kill -0 "${pids[0]}"
        [ $(($(now) - begun)) -lt 120000000000 ] || { echo "it sees $seen of $count" >&2; exit 1; }
        sleep 0.1
        seen=$(members_of 1)
    done
    joined=$(($(now) - begun))
    report "$count members: until the agent sees them" "$(ms "$joined")" ms -
    figure "agent join" "$(seconds "$joined")" s
    figure "agent churn.every" "$every" s
    sleep 30
    pays rest "$count members, at rest"
    echo >&3
    pays churn "$count members, one comes or goes every $every s" -
    kill -KILL "${pids[@]}"
    # The next crowd needs its port.
    while [ -e "/proc/${pids[0]}" ]; do sleep 0.1; done
    nft flush chain inet chisme out
done
