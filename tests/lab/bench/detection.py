"""Failure detection benchmarks: crashes, partitions and false positives."""

import random
import time
from signal import SIGCONT, SIGKILL, SIGSTOP

from testbed import sandbox
from testbed.network import LOCAL, create_lan, loss_rule
from testbed.process import Child
from bench.results import Results, percentile, show_seconds
from bench.systems import Cluster, loopback_address

POLL_SECONDS = 0.25
SETTLE_SECONDS = 5
# Just under the default --max-freeze of 10 s.
FREEZE_SECONDS = 9


def crash(system, fault, nodes, victims):
    """Measures how long it takes all other nodes to detect a crash.

    `kill` is a process crash (SIGKILL), and `stop` stands in for a host crash (SIGSTOP). With
    `hang`, the stopped process's kernel still answers. Each victim is restarted before the next.
    """
    cluster = Cluster.form(system, nodes)
    times = crash_times(cluster, fault, victims, observers=cluster)
    return Results({f"{fault} {nodes} p{p}": show_seconds(percentile(times, p)) for p in (50, 99)})


def crash_times(cluster, fault, victims, observers):
    """Returns the time until all `observers` that still run have reported each victim down."""
    nodes = len(cluster.nodes)
    signal = SIGKILL if fault == "kill" else SIGSTOP
    times = []
    for index in range(victims):
        # Spread the victims across the cluster, but spare node 1, which is the seed.
        number = 2 + (index * 7 + 3) % (nodes - 1)
        if fault == "stop":
            # Drop new connections, or the kernel would reveal that the victim's host is alive.
            LOCAL.set_rules([f"ip daddr {loopback_address(number)} tcp flags == syn drop"])
        # Wait a random time so that crashes are not in phase with the probe period.
        time.sleep(random.uniform(1, 3))
        running = [node for node in cluster if node in observers]
        times.append(time_detection(running, cluster.nodes[number], signal))
        print(f"{fault} {index + 1} of {victims}: {show_seconds(times[-1])}")
        cluster.kill(number)
        LOCAL.set_rules([])
        cluster.start(number)
        cluster.wait_until_complete()
    return times


def time_detection(nodes, victim, signal):
    """Signals the victim and returns how many seconds the slowest node took to report it down."""
    observers = [node for node in nodes if node is not victim]
    crashed = time.time()
    victim.process.send_signal(signal)

    def delays(node):
        return [down - crashed for down in node.events.downs(victim.name) if down > crashed]

    # Sleep before the first poll, to leave the CPU to the nodes while the update spreads.
    time.sleep(POLL_SECONDS)
    what = f"all nodes report {victim.name} down"
    sandbox.wait_until(what, lambda: all(map(delays, observers)), interval=POLL_SECONDS)
    return max(delays(node)[0] for node in observers)


def heal(system, nodes, runs, seconds):
    """Measures the time from the end of a partition until all nodes see each other again.

    Each run splits a new cluster in half for a random time between SECONDS and 1.5 * SECONDS.
    """
    times = []
    for index in range(runs):
        times.append(sandbox.run(time_healing, system, nodes, seconds * random.uniform(1, 1.5)))
        print(f"heal {index + 1} of {runs}: {show_seconds(times[-1])}")
    figures = {
        f"heal {nodes} p50": show_seconds(percentile(times, 50)),
        f"heal {nodes} max": show_seconds(max(times)),
    }
    return Results(figures)


def time_healing(system, nodes, seconds):
    cluster = Cluster.form(system, nodes)
    time.sleep(SETTLE_SECONDS)
    half = nodes // 2
    first = f"{loopback_address(1)}-{loopback_address(half)}"
    second = f"{loopback_address(half + 1)}-{loopback_address(nodes)}"
    partition = [
        f"ip saddr {first} ip daddr {second} drop",
        f"ip saddr {second} ip daddr {first} drop",
        # Serf does not bind its outgoing connections to the node's address, so the rules above
        # would miss them.
        "ip saddr 127.0.0.1 meta l4proto tcp drop",
    ]
    LOCAL.set_rules(partition)
    time.sleep(seconds)
    for number, node in cluster.nodes.items():
        seen = node.events.members_up()
        expected = half if number <= half else nodes - half
        assert seen == expected, f"{node.name} sees {seen} members, but its half has {expected}"

    LOCAL.set_rules([])
    healed = time.time()
    # Plain foca retries members that are down only once a minute, and can need several rounds.
    cluster.wait_until_complete(timeout=900)
    return max(node.events.read()[-1]["t"] for node in cluster) / 1e9 - healed


def false_downs(system, fault, nodes, seconds):
    """Counts how often healthy nodes are reported down.

    `loss` drops 30 percent of all packets, and `busy_cores` runs two busy loops.
    """
    cluster = Cluster.form(system, nodes)
    time.sleep(SETTLE_SECONDS)
    before = cluster.count_downs()
    if fault == "loss":
        LOCAL.set_rules([loss_rule(30)])
        time.sleep(seconds)
        LOCAL.set_rules([])
        # Let pending suspicions resolve before counting.
        time.sleep(SETTLE_SECONDS)
    else:
        for _ in range(2):
            Child(["sh", "-c", "while :; do :; done"], "busy.log")
        time.sleep(seconds)
    return Results({f"{fault} {nodes} false_downs": cluster.count_downs() - before})


def freezes(system, nodes, rounds):
    """Counts how often a node frozen for 9 s is reported down, with and without packet loss.

    Each round freezes two nodes. Every node has its own network namespace.
    """
    hosts = create_lan(range(1, nodes + 1))
    cluster = Cluster(system)
    for number, host in hosts.items():
        cluster.start(number, host)
    cluster.wait_until_complete()

    figures = {}
    for loss in (0, 30):
        for host in hosts.values():
            host.set_rules([loss_rule(loss)])
        before = cluster.count_downs()
        with_downs = sum(freeze_two(cluster) for _ in range(rounds))
        figures[f"freezes loss={loss} with_downs"] = f"{with_downs} of {2 * rounds}"
        figures[f"freezes loss={loss} downs"] = cluster.count_downs() - before
    return Results(figures)


def freeze_two(cluster):
    """Freezes two random nodes and returns how many of them were reported down."""
    victims = random.sample(list(cluster), 2)
    before = {victim.name: cluster.count_downs(victim.name) for victim in victims}
    for victim in victims:
        victim.process.send_signal(SIGSTOP)
    time.sleep(FREEZE_SECONDS)
    for victim in victims:
        victim.process.send_signal(SIGCONT)
    time.sleep(2)
    cluster.wait_until_complete(timeout=60)
    return sum(cluster.count_downs(name) > count for name, count in before.items())
