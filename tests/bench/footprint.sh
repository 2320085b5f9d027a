#!/usr/bin/env bash
# Compares the idle CPU and memory of several programs. Their clusters run at the same time, so that
# all meet the same load.
# footprint.sh NODES SECONDS LABEL=PROGRAM... The CPU ratios refer to the first program.
# Each program takes the flags of the agent, as those in `libraries` do. Needs root, ip and nft.
export CHISME=${3#*=}
. "$(dirname "$0")/lib.sh"
own_network "$@"

n=$1 span=$2
[ "$n" -lt 250 ] || { echo "at most 249 nodes fit a subnet" >&2; exit 2; }
programs=("${@:3}")
net=127.1.0
CHISME_COOKIE=$(printf 'c0%.0s' {1..32})

# numbers CLUSTER: the numbers of its nodes. `start` puts 250 numbers into each subnet.
numbers() { seq $(($1 * 250 + 1)) $(($1 * 250 + n)); }
# read_all CLUSTER PATTERN: prints these files below /proc/PID for all its nodes.
read_all() { for i in $(numbers "$1"); do echo /proc/"${pids[i]}"/$2; done | xargs cat; }
# cpu CLUSTER: prints its CPU time so far and the time of day, in nanoseconds.
cpu() { echo "$(read_all "$1" 'task/*/schedstat' | awk '{ sum += $1 } END { printf "%.0f", sum }') $(now)"; }
# memory CLUSTER FIELD: the median in MiB.
memory() {
    read_all "$1" smaps_rollup | awk -v field="$2:" '$1 == field { print $2 }' | sort -n |
        awk -v middle=$(((n + 1) / 2)) 'NR == middle { printf "%.2f", $1 / 1024 }'
}
is_complete() { for i in $(numbers "$1"); do [ "$(members_of "$i")" = "$n" ] || return 1; done; }

for c in "${!programs[@]}"; do
    CHISME=${programs[c]#*=}
    for i in $(numbers "$c"); do
        start "$i" --connect "127.1.$c.1:4747"
        sleep 0.05
    done
done
deadline=$((SECONDS + 240))
for c in "${!programs[@]}"; do
    until is_complete "$c"; do
        [ "$SECONDS" -lt "$deadline" ] || { echo "${programs[c]} has not formed a cluster" >&2; exit 1; }
        sleep 1
    done
done

# Gossip about the joins dies down.
sleep 45
for c in "${!programs[@]}"; do before[c]=$(cpu "$c"); done
sleep "$span"
for c in "${!programs[@]}"; do after[c]=$(cpu "$c"); done

for c in "${!programs[@]}"; do
    label=${programs[c]%%=*}
    is_complete "$c" || { echo "$label has lost members" >&2; exit 1; }
    load[c]=$(awk -v n="$n" '{ printf "%.3f", ($3 - $1) / ($4 - $2) * 1000 / n }' <<<"${before[c]} ${after[c]}")
    echo "$label cpu = ${load[c]} ms/s"
    echo "$label cpu_ratio = $(awk '{ printf "%.2f", $1 / $2 }' <<<"${load[c]} ${load[0]}")"
    echo "$label private = $(memory "$c" Anonymous) MiB"
    echo "$label resident = $(memory "$c" Rss) MiB"
done | tee -a "${FIGURES:-/dev/null}"
