"""Compares several membership systems in one run, at the same cluster size."""

import random
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from signal import SIGCONT, SIGSTOP

from bench.detection import crash_times, time_healing
from testbed import sandbox
from testbed.network import LOCAL, loss_rule
from bench.resources import rates
from bench.results import Results, percentile
from bench.systems import Cluster, loopback_address

# The shortest partition. Erlang needs up to 75 s to notice one, and every system must have noticed
# it before it heals.
PARTITION_SECONDS = 90
# A multiple of the systems' periodic tasks, such as Erlang's ticks and Serf's push/pull.
IDLE_SECONDS = 120
LOSS_PERCENT = 30
LOSS_SECONDS = 60
PAUSE_SECONDS = 6
# How long a false report may lag behind the fault that caused it.
AFTERMATH_SECONDS = 5
# How long a paused node gets to rejoin, before the next one is paused.
REJOIN_SECONDS = 30
# The head start of each system over the next, when processes are killed.
CRASH_STAGGER_SECONDS = 12


def compare(systems, nodes, victims, repeats, settle):
    """Measures each system's idle cost, failure detection, false downs and recovery.

    Except for crashes and packet loss, each measurement runs for all systems at the same time, so
    that all see the same machine load. If one fails, the others still run.

    Every cluster has its own network, and first runs for SETTLE seconds without faults, in which
    an adaptive detector such as chitchat's learns the heartbeat intervals. Packet loss and
    partitions are measured REPEATS times, and the other faults hit VICTIMS nodes.
    """
    # Each measurement, after the seconds between the starts of two systems. Packet loss can cause
    # storms of reconnections, which would starve the other systems. So would the restarts after
    # crashes, for a system that detects those in milliseconds.
    measurements = [
        (0, idle_cost, nodes, settle),
        (CRASH_STAGGER_SECONDS, detection, nodes, settle, "kill", victims),
        (0, detection, nodes, settle, "stop", victims),
        (0, detection, nodes, settle, "hang", victims),
        (0, pauses, nodes, settle, "process_pause", victims),
        (0, pauses, nodes, settle, "host_pause", victims),
        *[(LOSS_SECONDS + AFTERMATH_SECONDS, packet_loss, nodes, settle)] * repeats,
        *[(0, healing, nodes)] * repeats,
    ]
    samples = {}
    failures = []
    for stagger, measure, *arguments in measurements:
        runs = {}
        with ThreadPoolExecutor(len(systems)) as pool:
            for label, system in systems:
                runs[label] = pool.submit(sandbox.run, measure, system, *arguments)
                time.sleep(stagger)
        for label, run in runs.items():
            if run.exception():
                failures.append(f"{measure.__name__} has failed for {label}")
                continue
            for name, values in run.result().items():
                print(f"{label} {name}: {summarize(name, values)}")
                samples.setdefault((label, name), []).extend(values)

    figures = {"nodes": nodes}
    for (label, name), values in samples.items():
        figures[f"{label} {name}"] = summarize(name, values)
    return Results(figures, failures)


def settled(system, nodes, seconds):
    cluster = Cluster.form(system, nodes)
    time.sleep(seconds)
    cluster.wait_until_complete()
    return cluster


def idle_cost(system, nodes, settle):
    cluster = settled(system, nodes, settle)
    LOCAL.set_rules(["counter"])
    sent, cpu = rates([LOCAL.counted_bytes, cluster.cpu_seconds], IDLE_SECONDS)
    assert cluster.is_complete(), "the cluster has lost members"
    return {
        "sent": [sent / nodes],
        "cpu": [1000 * cpu / nodes],
        "private": [node.process.private_kib() / 1024 for node in cluster],
        "resident": [node.process.resident_kib() / 1024 for node in cluster],
    }


def detection(system, nodes, settle, fault, victims):
    cluster = settled(system, nodes, settle)
    # Restarted victims do not observe, because their detectors have not settled.
    return {fault: crash_times(cluster, fault, victims, observers=list(cluster))}


def pauses(system, nodes, settle, fault, victims):
    """Pauses one node after another, and notes whether any other node reports it down.

    In a `process_pause` the node's kernel still answers, and in a `host_pause` it is silent too.
    """
    cluster = settled(system, nodes, settle)
    reported = []
    for number in random.sample(list(cluster.nodes), victims):
        victim = cluster.nodes[number]
        before = cluster.count_downs(victim.name)
        victim.process.send_signal(SIGSTOP)
        resume_at = time.monotonic() + PAUSE_SECONDS
        if fault == "host_pause":
            address = loopback_address(number)
            LOCAL.set_rules([f"ip daddr {address} drop", f"ip saddr {address} drop"])
        time.sleep(resume_at - time.monotonic())
        LOCAL.set_rules([])
        victim.process.send_signal(SIGCONT)
        time.sleep(AFTERMATH_SECONDS + random.random())
        reported.append(cluster.count_downs(victim.name) > before)
        # Erlang does not reconnect two nodes that have lost only each other.
        with suppress(TimeoutError):
            cluster.wait_until_complete(REJOIN_SECONDS)
    return {fault: reported}


def packet_loss(system, nodes, settle):
    """Counts the false downs that all nodes together report for a minute of packet loss."""
    cluster = settled(system, nodes, settle)
    before = cluster.count_downs()
    LOCAL.set_rules([loss_rule(LOSS_PERCENT)])
    time.sleep(LOSS_SECONDS)
    LOCAL.set_rules([])
    time.sleep(AFTERMATH_SECONDS)
    return {"loss": [cluster.count_downs() - before]}


def healing(system, nodes):
    # Vary the duration, so that the partition does not end in phase with a reconnection timer.
    return {"heal": [time_healing(system, nodes, PARTITION_SECONDS + random.uniform(0, 30))]}


# The unit of each figure, and how many significant digits its samples support.
FORMATS = {
    "kill": (" s", 1),
    "stop": (" s", 2),
    "hang": (" s", 2),
    "heal": (" s", 1),
    "loss": ("", 1),
    "sent": (" B/s", 2),
    "cpu": (" ms/s", 1),
    "private": (" MiB", 2),
    "resident": (" MiB", 2),
}


# These figures vary so much between runs that they are shown with their range.
NOISY = ["loss", "heal"]


def summarize(name, values):
    if name in ["process_pause", "host_pause"]:
        return f"{sum(values)} of {len(values)}"
    unit, digits = FORMATS[name]
    median = rounded(percentile(values, 50), digits) + unit
    lowest = rounded(min(values), digits)
    highest = rounded(max(values), digits)
    if name not in NOISY or lowest == highest:
        return median
    return f"{median} ({lowest} to {highest})"


def rounded(number, digits):
    return f"{float(f'{number:.{digits}g}'):,g}"
