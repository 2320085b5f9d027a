#!/usr/bin/env bash
# Counts how many 9 s freezes get a member reported down, without packet loss and at 30 % loss.
# freezes.sh [NODES [ROUNDS]], by default 32 and 10. Each round freezes two agents.
#
# Each agent has its own network namespace, because Linux does not limit ICMP errors on loopback.
# Needs root, ip, nsenter and nft.
. "$(dirname "$0")/lib.sh"
own_network "$@"

n=${1:-32} rounds=${2:-10}
net=10.77.0

# on I COMMAND...: runs the command on the host of agent I.
on() { nsenter --net --target "${pids[n + $1]}" "${@:2}"; }

add_host() {
    unshare --net sleep 3600 &
    pids[n + $1]=$!
    disown $!
    while [ "/proc/$!/ns/net" -ef /proc/self/ns/net ]; do sleep 0.01; done
    ip link add "port$1" master switch up type veth peer name eth0 netns "$!"
    on "$1" sh -c "ip link set lo up; ip link set eth0 up; ip address add $net.$1/24 dev eth0"
    on "$1" nft 'add table inet chisme; add chain inet chisme in { type filter hook input priority 0; }'
}

# downs [I]: counts the reports that agent I, or any agent, is down.
downs() { cat "$work"/[0-9]* | grep -c "\"event\":\"down\",\"peer\":\"${1:+n$1@}" || true; }

ip link add switch up type bridge
for ((i = 1; i <= n; i++)); do
    add_host "$i"
    launcher=(nsenter --net --target "${pids[n + i]}")
    start "$i" --connect "$net.1:4747"
done
complete "$n" 60

for loss in 0 30; do
    for ((i = 1; i <= n; i++)); do
        on "$i" nft add rule inet chisme in numgen random mod 100 '<' "$loss" drop
    done
    with_downs=0 earlier=$(downs)
    for ((round = 0; round < rounds; round++)); do
        victims=$(shuf -i "1-$n" -n 2)
        for i in $victims; do before[i]=$(downs "$i"); done
        for i in $victims; do kill -STOP "${pids[i]}"; done
        sleep 9
        for i in $victims; do kill -CONT "${pids[i]}"; done
        sleep 2
        complete "$n" 60
        for i in $victims; do
            [ "$(downs "$i")" -eq "${before[i]}" ] || with_downs=$((with_downs + 1))
        done
    done
    echo "$loss % loss: $with_downs of $((2 * rounds)) freezes caused a down report"
    figure "freezes loss=$loss with_downs" "$with_downs of $((2 * rounds))"
    figure "freezes loss=$loss downs" $(($(downs) - earlier))
done
