#!/usr/bin/env bash
# Prints the capacity guide of the agent as Markdown: clusters of 3 to 10,000 members in the simulator, and a real
# agent among them. capacity.sh [MEMBERS...] >crates/chisme-cli/CAPACITY.md; 1.5 hours and 15 GB, or 5 minutes up to 512. Needs root,
# unshare, ip, nft, GNU time and python3. KEEP=FOLDER: keeps the results of the simulator there, and does not repeat them the next time.
. "$(dirname "$0")/lib.sh"
simulator
cd "$here"
# If the allocator of the simulator returns memory to the kernel, it splits huge pages, and each access takes longer.
export MIMALLOC_PURGE_DELAY=-1
keep=${KEEP:-$work}
mkdir -p "$keep"
if [ $# -gt 0 ]; then sizes=("$@"); else sizes=(3 32 128 512 5000 10000); fi

# result NAME ARGUMENT...: the file with the result of a run of the simulator. Its seconds and kilobytes are beside it.
result() {
    local file=$keep/$1.json
    shift
    if [ ! -s "$file" ]; then
        command time -o "${file%.json}.cost" -f '%e %M' "$CHISME_SIM" run "$@" --json >"$file.new" 2>/dev/null
        mv "$file.new" "$file"
    fi
    echo "$file"
}
# in_crash NODES PRESET: the result of some clusters in which one host crashes.
in_crash() {
    local seeds=1..5
    [ "$1" -lt 1000 ] || seeds=1
    result "crash-$1-$2" crash-one --seeds "$seeds" --set "nodes.count=$1" --set nodes.acquainted=true --set "config.preset=\"$2\""
}
# simulated NODES PRESET: what a member sends at rest, the busiest second, and the crashed host.
simulated() {
    local file
    file=$(in_crash "$1" "$2")
    python3 - "$file" <<'END'
import json, sys
one = json.load(open(sys.argv[1]))["points"][0]["chisme"]
last = one["last_detection"]
print("%.0f B/s | %.1f | %d | %.1f s, %.1f s" % (one["bytes_at_rest"], one["datagrams_at_rest"], one["peak_per_second"], last["p50"], last["max"]))
END
}
# changes NODES: how soon a crashed process and a changed tag are known, and how the members start, and restart.
changes() {
    local known start restart
    known=$(result "known-$1" known-to-all --seeds 1 --set "nodes.count=$1")
    start=$(result "start-$1" bootstrap --set 'grid={}' --set "nodes.count=$1" --set 'nodes.spread="60s"' \
        --set 'nodes.formed_within="60s"')
    # All restart within ten minutes.
    restart=$(result "restart-$1" rolling-restart --seeds 1 --set "nodes.count=$1" --set 'nodes.seeds="first(2)"' \
        --set nodes.acquainted=true --set 'quiet="0s"' --set "fault.0.rolling_restart.every=\"$((600000 / $1))ms\"" \
        --set 'expect={ false_downs = 0 }')
    python3 - "$known" "$start" "$restart" <<'END'
import json, sys
known, start, restart = [json.load(open(file))["runs"][0] for file in sys.argv[1:]]
print("%.3f s | %.2f s | %.1f s | %d | %.0f B/s" % (known["last_detection"]["max"], known["converged"], start["formed"],
                                                    restart["false_downs"], restart["bytes_per_second"]))
END
}
# cost NAME: the time and the memory that a run of the simulator has taken.
cost() { awk '{ printf "%.0f minutes, %.1f GB", $1 / 60, $2 * 1024 / 1e9 }' "$keep/$1.cost"; }
# real NODES: what one real agent pays among so many simulated members, at rest and while they change.
real() {
    local file=$keep/crowd-$1.txt
    if [ ! -s "$file" ]; then
        "$here/tests/measure/crowd.sh" "$1" >"$file.new"
        mv "$file.new" "$file"
    fi
    awk '
        function value(unit, i) { for (i = 2; i <= NF; i++) if ($i == unit) return $(i - 1) " " unit }
        /until the agent sees them/ { joins = value("ms") }
        /: resident/ { memory = value("MB") }
        /at rest: processor/ { cpu = value("ms/s") }
        /at rest: sent/ { sent = value("B/s") }
        /goes every .*: processor/ { busy_cpu = value("ms/s"); every = value("s:") + 0 }
        /goes every .*: sent/ { busy_sent = value("B/s") }
        END { printf "%s | %s | %s | %s | %d s | %s | %s", joins, memory, cpu, sent, every, busy_cpu, busy_sent }' "$file"
}

cat <<'END'
# Capacity

`tests/measure/capacity.sh` made this page. The machine had two shared cores.

## What a member costs

Its traffic at rest does not grow with the cluster, and others soon know of a change, also if there are 10,000.

| members, simulated | sent at rest | datagrams a second | most in one second, while one host crashes | crashed host known to all: median, slowest | crashed process known to all | changed tag known to all | all started within a minute: every view complete after the last start | all restarted within ten minutes: false Downs | sent meanwhile |
|---:|---|---|---|---|---|---|---|---|---|
END
# If a figure is missing, the script ends: inside of `echo` that would go unnoticed.
bytes=()
for nodes in "${sizes[@]}"; do
    figures=$(simulated "$nodes" lan)
    others=$(changes "$nodes")
    bytes+=("${figures%% *}")
    echo "| $nodes | $figures | $others |"
done
largest=${sizes[-1]}
list() { local IFS=,; echo "$*"; }
cat <<END

The bytes of this table are without the 28 bytes of the headers of IP and UDP. One member is down in each cluster, and the others look for it. That is most of what two of three
members send. From 1,000 members on, each figure is from one run.

| what the simulation of $largest members takes, on two cores | |
|---|---|
| at rest, and a crashed host | $(cost "crash-$largest-lan") |
| a crashed process and a changed tag | $(cost "known-$largest") |
| the start | $(cost "start-$largest") |
| the restart | $(cost "restart-$largest") |

\`\`\`mermaid
xychart-beta
    title "What one member sends at rest, by the number of members"
    x-axis [$(list "${sizes[@]}")]
    y-axis "bytes a second"
    line [$(list "${bytes[@]}")]
\`\`\`

A real agent among simulated members that run in real time:

| members | joins within | memory | CPU at rest | sent at rest, with headers | a member comes or goes every | CPU meanwhile | sent meanwhile |
|---:|---|---|---|---|---|---|---|
END
for nodes in "${sizes[@]}"; do
    [ "$nodes" -ge 1000 ] || continue
    figures=$(real "$nodes")
    echo "| $nodes | $figures |"
done
cat <<'END'

Each member publishes up to 16 KiB of tags and services, which every other one stores.

## Which preset for which network

All members should have the same.

| `--preset` | for | a process may be frozen for | sent at rest | datagrams a second | most in one second | crashed host known to all of 128: median, slowest |
|---|---|---|---|---|---|---|
END
for row in "lan:one data centre:3 s" "fast:one data centre, if you would rather know soon:1.5 s" \
    "wan:several data centres, round trips up to 300 ms:3.5 s" "local:processes of one host:2 s"; do
    IFS=: read -r preset purpose frozen <<<"$row"
    figures=$(simulated 128 "$preset")
    echo "| \`$preset\` | $purpose | $frozen | $figures |"
done
cat <<'END'

## Settings of the system

| setting | when |
|---|---|
| `net.ipv4.neigh.default.gc_thresh1`, `gc_thresh2`, `gc_thresh3` | more than 500 members in one subnet. Each member talks to all others in turn, so the kernel needs an entry for each. Set them to 1, 2 and 4 times the number of members |
| `net.core.rmem_default` | almost never. The default of 212,992 bytes has room for about 250 datagrams, which is more than a member gets in its busiest second above |
| `nofile` (`ulimit -n`) | never for the agent alone, which keeps fewer than 250 descriptors. A service that embeds the library needs them beside its own |
| `nf_conntrack_max` | a host with many containers: each member makes about 2 entries a second, which last for 30 s |
| firewall | UDP and TCP on the port of the agent, 4747 by default, and UDP 4746, between all members |
END
