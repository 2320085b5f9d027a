#!/usr/bin/env bash
# Real agents in a large number, all started at once on this machine: when every view is complete, when all know
# that one was killed, and what each costs at rest: processor time, memory and bytes.
# thousand.sh [NODES], by default 1000. SEEDS=1: how many of them are seeds. JOIN_TIMEOUT=120: seconds to wait until all views are complete.
. "$(dirname "$0")/lib.sh"

n=${1:-1000}
seeds=${SEEDS:-1}
# A random key of 32 bytes needs no stretching.
CHISME_COOKIE=$(printf '5a%.0s' {1..32})
# Otherwise this script gets no processor when it wants to start the next agent.
launcher=(nice -n 19)
# The times come from the events, and each look takes processor time from the agents.
poll=1

cpu() {
    local pid
    for pid in "${pids[@]}"; do cat /proc/"$pid"/task/*/schedstat; done | awk '{ sum += $1 } END { printf "%.0f", sum / 1e6 }'
}

begin=$(now)
# Each finds one of the first agents, as if by DNS. These find the first one.
for ((i = 1; i <= n; i++)); do start "$i" --connect "$net.$((i <= seeds ? 1 : i % seeds + 1)):4747"; done
started=$(now)
report "$n agents started within" "$(ms $((started - begin)))" ms -
complete "$n" "${JOIN_TIMEOUT:-120}"
last=$(for ((i = 1; i <= n; i++)); do sed -n '$s/.*"t":\([0-9]*\).*/\1/p' "$work/$i"; done | sort -n | tail -1)
report "every view is complete, from the first start" "$(ms $((last - begin)))" ms "<= 60000 ms"
report "processor time until then, for each agent" "$(($(cpu) / n))" ms -

sleep 10
killed_at=$(now)
kill -KILL "${pids[n]}"
unset "pids[n]"
sleep 15
knowing=$(cat "$work"/[0-9]* | grep '"event":"down"' | grep -c "\"peer\":\"n$n@measure.test\"" || true)
report "know of the kill" "$knowing" agents "$((n - 1))"
[ "$knowing" -eq 0 ] || report "a killed process is known to these after" \
    "$(ms $(($(latest down "n$n@measure.test" $((n - 1))) - killed_at)))" ms "<= 250 ms"

# All datagrams cross the loopback interface, with 28 bytes of IP and UDP headers and 14 of Ethernet.
received() { cat /sys/class/net/lo/statistics/rx_bytes; }

cpu_before=$(cpu)
received_before=$(received)
sleep 10
report "received at rest, with headers" "$((($(received) - received_before) / 10 / n))" B/s "<= 250 B/s"
report "processor time at rest" "$(awk -v c="$(($(cpu) - cpu_before))" -v n="$n" 'BEGIN { printf "%.2f", c / 10 / n }')" ms/s "<= 1 ms/s"
rss=$(for pid in "${pids[@]}"; do sed -n 's/^VmRSS:[^0-9]*\([0-9]*\).*/\1/p' "/proc/$pid/status"; done | sort -n)
report "resident, median" "$(awk -v k="$(sed -n "$((n / 2))p" <<<"$rss")" 'BEGIN { printf "%.1f", k / 1024 }')" MB "<= 20 MB"
report "running agents that were reported down" "$(cat "$work"/[0-9]* | grep '"event":"down"' | grep -vc "\"peer\":\"n$n@" || true)" "" 0
