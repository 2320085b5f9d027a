"""Benchmarks of an idle node's CPU, memory and traffic."""

import time

from testbed.network import LOCAL
from bench.results import Results, percentile
from bench.systems import Cluster

# To measure the datagrams caused by a crash, `idle` kills each node in VICTIMS and counts datagrams
# for CRASH_SECONDS before and after.
VICTIMS = range(2, 7)
CRASH_SECONDS = 4
# How many node numbers, and thus addresses, `footprint` reserves for each cluster.
NUMBERS_PER_CLUSTER = 250


def idle(system, nodes, seconds):
    """Measures the idle cost per node, then counts the datagrams caused by a single crash."""
    cluster = Cluster.form(system, nodes)
    # Let the gossip about the joins die down.
    time.sleep(20)
    LOCAL.set_rules(["counter"])
    sent, cpu, wakeups = rates([LOCAL.counted_bytes, cluster.cpu_seconds, cluster.wakeups], seconds)
    LOCAL.set_rules([])
    resident = [node.process.resident_kib() / 1024 for node in cluster]
    figures = {
        f"idle {nodes} memory.p50": f"{percentile(resident, 50):.1f} MiB",
        f"idle {nodes} memory.max": f"{max(resident):.1f} MiB",
        f"idle {nodes} cpu": f"{cpu * 1000 / nodes:.2f} ms/s",
        f"idle {nodes} wakeups": f"{wakeups / nodes:.1f} /s",
        f"idle {nodes} sent": f"{sent / nodes:.0f} B/s",
    }
    print(f"down reports while idle: {cluster.count_downs()}")
    if nodes > max(VICTIMS):
        counts = [count_crash_datagrams(cluster, number) for number in VICTIMS]
        print(f"datagrams per crash: {counts}")
        figures[f"kill {nodes} datagrams"] = percentile(counts, 50)
    return Results(figures)


def count_crash_datagrams(cluster, number):
    """Kills a node and returns how many more datagrams are sent after the crash than before."""
    at_start = LOCAL.sent_datagrams()
    time.sleep(CRASH_SECONDS)
    at_crash = LOCAL.sent_datagrams()
    cluster.kill(number)
    time.sleep(CRASH_SECONDS)
    return (LOCAL.sent_datagrams() - at_crash) - (at_crash - at_start)


def footprint(systems, nodes, seconds):
    """Compares the idle CPU and memory of several systems.

    The clusters run at the same time, so that all see the same machine load. CPU ratios are
    relative to the first system.
    """
    assert nodes <= NUMBERS_PER_CLUSTER, f"a cluster has at most {NUMBERS_PER_CLUSTER} nodes"
    clusters = {label: Cluster(system) for label, system in systems}
    for index, cluster in enumerate(clusters.values()):
        for number in range(1, nodes + 1):
            cluster.start(index * NUMBERS_PER_CLUSTER + number)
            time.sleep(0.05)
    for cluster in clusters.values():
        cluster.wait_until_complete()
    # Let the gossip about the joins die down.
    time.sleep(45)
    loads = rates([cluster.cpu_seconds for cluster in clusters.values()], seconds)

    figures = {}
    for (label, cluster), load in zip(clusters.items(), loads):
        assert cluster.is_complete(), f"{label} has lost members"
        private = percentile([node.process.private_kib() for node in cluster], 50)
        resident = percentile([node.process.resident_kib() for node in cluster], 50)
        figures[f"{label} cpu"] = f"{load * 1000 / nodes:.3f} ms/s"
        figures[f"{label} cpu_ratio"] = f"{load / loads[0]:.2f}"
        figures[f"{label} private"] = f"{private / 1024:.2f} MiB"
        figures[f"{label} resident"] = f"{resident / 1024:.2f} MiB"
    return Results(figures)


def rates(counters, seconds):
    """Calls each counter before and after sleeping, and returns its increase per second."""
    # Timestamp each reading separately because reading from many processes takes a while.
    before = [(counter(), time.monotonic()) for counter in counters]
    time.sleep(seconds)
    return [
        (counter() - count) / (time.monotonic() - started)
        for counter, (count, started) in zip(counters, before)
    ]
