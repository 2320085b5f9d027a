#!/usr/bin/env bash
# How long `chisme keys rotate` takes to change the cookie of all agents, and how many members are held down meanwhile.
# rotation.sh [NODES [LOSS [RUNS]]], by default 128 agents, 10 % of all packets, and 5 runs. In a network namespace of its
# own (root, ip and nft).
. "$(dirname "$0")/lib.sh"
own_network "$@"

n=${1:-128} loss=${2:-10} runs=${3:-5}
unset CHISME_COOKIE
printf '%064d' 0 >"$work/first"
for ((i = 1; i <= n; i++)); do
    mkdir "$work/cookie$i"
    (umask 077 && cp "$work/first" "$work/cookie$i/cookie")
    start "$i" --cookie-file "$work/cookie$i/cookie" --connect "$([ "$i" = 1 ] && echo none || echo "$net.1:4747")"
done
complete "$n" 60
sleep 5
nft add rule inet chisme in numgen random mod 100 '<' "$loss" drop

for ((run = 1; run <= runs; run++)); do
    since=$(now)
    CHISME_RUNTIME_DIR=$work/run1 "$CHISME" keys rotate >&2
    echo $(($(now) - since)) >>"$work/times"
    # Members refuse another key for a while.
    sleep 11
done
# Long enough to hold a member down that no longer understands the others.
sleep 20
report "new cookie for $n agents, $loss % loss: median" "$(ms "$(sort -n "$work/times" | sed -n "$(((runs + 1) / 2))p")")" ms "<= 10000 ms"
report "slowest of $runs" "$(ms "$(sort -n "$work/times" | tail -1)")" ms "<= 10000 ms"
report "members held down" "$({ grep -h '"event":"down"' "$work"/[0-9]* || true; } | wc -l)" "" 0
report "different cookies on disk" "$(cat "$work"/cookie*/cookie | sort -u | wc -l)" "" 1
