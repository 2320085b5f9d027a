#!/usr/bin/env bash
# How often agents call a member down that runs, while nothing happens, while packets are lost, and so on.
# false-downs.sh [NODES [SECONDS]], by default 32 and 600. WHILE="pauses resets": only these.
# In a network namespace of its own (root, ip and nft); forged resets need python3.
. "$(dirname "$0")/lib.sh"
own_network "$@"

n=${1:-32} seconds=${2:-600}
downs() { cat "$work"/[0-9]* "$work/earlier" | grep -c '"event":"down"' || true; }
pick() { echo $((1 + RANDOM % n)); }

at_rest() { sleep "$seconds"; }
# TCP and ICMP included.
loss() {
    nft add rule inet chisme in numgen random mod 100 '<' 30 drop
    sleep "$seconds"
    nft flush chain inet chisme in
    sleep 5
}
busy_cores() {
    timeout "$seconds" sh -c 'while :; do :; done' &
    timeout "$seconds" sh -c 'while :; do :; done' &
    sleep "$seconds"
}
pauses() {
    local i end=$(($(date +%s) + seconds / 4))
    while [ "$(date +%s)" -lt "$end" ]; do
        i=$(pick)
        kill -STOP "${pids[i]}"
        sleep 3
        kill -CONT "${pids[i]}"
        sleep 0.5
    done
    sleep 5
}
resets() {
    kill -USR1 "${pids[0]}"
    gone 0
    sleep 5
    ended=$(CHISME_RUNTIME_DIR=$work/run1 "$CHISME" status --json | sed -n 's/.*"lifelines_ended": *\([0-9]*\).*/\1/p')
    echo "$(cat "$work/resets") forged resets ended $ended lifelines of the first agent"
}
rolling_restart() {
    local i
    for ((i = 1; i <= n; i++)); do
        leave "$i"
        cat "$work/$i" >>"$work/earlier"
        start "$i" --connect "$net.$((i % n + 1)):4747"
        sleep 0.5
    done
    complete "$n" 30
}
all_leave() {
    local i
    for ((i = 1; i <= n; i++)); do echo "${pids[i]}"; done | xargs kill -TERM
    for ((i = 1; i <= n; i++)); do gone "$i"; done
}
leave() {
    kill -TERM "${pids[$1]}"
    gone "$1"
}
gone() { while kill -0 "${pids[$1]}" 2>/dev/null; do sleep 0.02; done; }

: >"$work/earlier"
phases=${WHILE:-at_rest loss pauses resets rolling_restart all_leave}
if [[ $phases = *resets* ]]; then
    # It learns the sequence numbers of the connections as they open.
    python3 "$here/tests/bench/resets.py" $((seconds / 4)) >"$work/resets" &
    pids[0]=$!
    disown $!
    sleep 0.5
fi
for ((i = 1; i <= n; i++)); do start "$i" --connect "$net.1:4747"; done
complete "$n" 60
sleep 5
for what in $phases; do
    before=$(downs) since=$(date +%s)
    "$what"
    count=$(($(downs) - before))
    report "$n agents, ${what//_/ }, $(($(date +%s) - since)) s: false downs" "$count" "" 0
    figure "$what $n false_downs" "$count"
done
