"""Compares several membership systems in one run, at the same cluster size."""

import random
import time
from concurrent.futures import ThreadPoolExecutor

from detection import crash_times, time_healing
from lab.testbed import sandbox
from lab.testbed.network import LOCAL
from resources import rates
from results import Results, percentile, show_seconds
from systems import Cluster

# The shortest partition. Erlang needs up to 75 s to notice one, and every system must have noticed
# it before it heals.
PARTITION_SECONDS = 90
# How long to wait after a cluster has formed, so that the gossip about the joins dies down.
SETTLE_SECONDS = 45
# A multiple of the systems' periodic tasks, such as Erlang's ticks and Serf's push/pull.
IDLE_SECONDS = 120


def compare(systems, nodes, victims, partitions):
    """Measures each system's idle cost, crash detection and recovery from a partition.

    Each measurement runs for all systems at the same time, so that all see the same machine load.
    Every cluster has its own network.
    """
    measurements = [
        (idle_cost, nodes),
        (detection, nodes, "kill", victims),
        (detection, nodes, "stop", victims),
        *[(healing, nodes)] * partitions,
    ]
    samples = {}
    for measure, *arguments in measurements:
        with ThreadPoolExecutor(len(systems)) as pool:
            runs = [pool.submit(sandbox.run, measure, system, *arguments) for _, system in systems]
        for (label, _), run in zip(systems, runs):
            for name, values in run.result().items():
                print(f"{label} {name}: {FORMATS[name](percentile(values, 50))}")
                samples.setdefault((label, name), []).extend(values)

    figures = {"nodes": nodes}
    for (label, name), values in samples.items():
        figures[f"{label} {name}"] = FORMATS[name](percentile(values, 50))
    return Results(figures)


def idle_cost(system, nodes):
    cluster = Cluster.form(system, nodes)
    time.sleep(SETTLE_SECONDS)
    LOCAL.set_rules(["counter"])
    sent, cpu = rates([LOCAL.counted_bytes, cluster.cpu_seconds], IDLE_SECONDS)
    assert cluster.is_complete(), "the cluster has lost members"
    return {
        "sent": [sent / nodes],
        "cpu": [cpu / nodes],
        "private": [node.process.private_kib() for node in cluster],
        "resident": [node.process.resident_kib() for node in cluster],
    }


def detection(system, nodes, fault, victims):
    return {fault: crash_times(system, fault, nodes, victims)}


def healing(system, nodes):
    # Vary the duration, so that the partition does not end in phase with a reconnection timer.
    return {"heal": [time_healing(system, nodes, PARTITION_SECONDS + random.uniform(0, 30))]}


def show_mib(kib):
    return f"{kib / 1024:.1f} MiB"


FORMATS = {
    "kill": show_seconds,
    "stop": show_seconds,
    "heal": show_seconds,
    "sent": lambda rate: f"{rate:,.0f} B/s",
    "cpu": lambda load: f"{load * 1000:.2f} ms/s",
    "private": show_mib,
    "resident": show_mib,
}
