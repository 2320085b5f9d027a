"""A benchmark of leader failover with `chisme run --leader`."""

import itertools
import random
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from signal import SIGCONT, SIGSTOP

from testbed import sandbox
from testbed.agent import Agent
from testbed.network import create_lan, loss_rule
from bench.results import Results
from bench.systems import CHISME

# The leader's job. It appends a timestamp to the file `term-PID-HOST` 100 times a second, and
# ignores SIGTERM unless the file `graceful` exists.
JOB = """
import os, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: os.path.exists("graceful") and sys.exit())
with open(f"term-{os.getpid()}-{sys.argv[1]}", "w", buffering=1) as term:
    while True:
        print(time.monotonic(), file=term)
        time.sleep(0.01)
"""

FAULTS = [
    "graceful end",
    "kill -9 of the agent",
    "kill -9 of chisme run",
    "dead host",
    "partition",
    "partition at 30 % loss",
    "frozen agent",
    "frozen chisme run",
    "frozen host",
    "rejecting firewall",
]


def leader(rounds):
    """Measures how long three agents have no leader, or two leaders, after each kind of fault."""
    samples = {fault: [] for fault in FAULTS}
    with ThreadPoolExecutor(len(FAULTS)) as pool:
        for _ in range(rounds):
            running = {fault: pool.submit(sandbox.run, fail_over, fault) for fault in FAULTS}
            for fault, future in running.items():
                samples[fault].append(future.result())

    results = Results()
    elections = [election for runs in samples.values() for election, _, _ in runs]
    summarize(results, "first election", elections)
    for fault in FAULTS:
        _, gaps, overlaps = zip(*samples[fault])
        summarize(results, f"{fault}: no leader", gaps)
        summarize(results, f"{fault}: two leaders", overlaps)
        # When a frozen host resumes, its job runs briefly before `chisme run` can kill it.
        if fault != "frozen host" and max(overlaps) > 0:
            results.missed.append(f"{fault}: two leaders have worked at the same time")
    return results


def summarize(results, name, times):
    results.figures[f"{name} p50"] = f"{statistics.median(times):.2f} s"
    results.figures[f"{name} max"] = f"{max(times):.2f} s"


def fail_over(fault):
    """Returns (time to first election, time without a leader, time with two), in seconds."""
    hosts = create_lan([1, 2, 3])
    agents = {n: Agent(CHISME, f"n{n}@h{n}.test", host) for n, host in hosts.items()}
    for agent in agents.values():
        agent.start("--connect=10.0.0.1", "--connect=10.0.0.2")
    for agent in agents.values():
        agent.run("wait", "--members=3")
    started = time.monotonic()
    command = ["run", "--leader=job", "--max-candidates=3", "--", sys.executable, "-IS", "-c", JOB]
    candidates = {n: agent.spawn(*command, str(n)) for n, agent in agents.items()}
    sandbox.wait_until("a leader is elected", term_files)
    elected = int(term_files()[0].name.split("-")[2])

    # Wait a random time so that the fault is not in phase with lease renewals.
    time.sleep(random.uniform(2, 3))
    inject(fault, agents[elected], candidates[elected], hosts.values())
    sandbox.wait_until(f"a successor is elected ({fault})", lambda: len(term_files()) > 1)
    time.sleep(1)
    hosts[elected].signal_all(SIGCONT)
    time.sleep(3)

    terms = [[float(line) for line in file.read_text().split()] for file in term_files()]
    takeover = terms[1][0]
    gap = takeover - max(tick for tick in terms[0] if tick < takeover)
    overlap = 0
    for old, new in itertools.pairwise(terms):
        late = [tick for tick in old if new and tick >= new[0]]
        overlap += late[-1] - late[0] if late else 0
    return terms[0][0] - started, gap, overlap


def inject(fault, agent, candidate, hosts):
    """Applies a fault to the leader. `candidate` is the leader's `chisme run` process."""
    match fault:
        case "graceful end":
            Path("graceful").touch()
            candidate.terminate()
        case "kill -9 of the agent":
            agent.process.kill()
        case "kill -9 of chisme run":
            candidate.kill()
        case "dead host":
            agent.host.power_off()
        case "partition":
            agent.host.partition()
        case "partition at 30 % loss":
            for host in hosts:
                host.set_rules([f"iif eth0 {loss_rule(30)}"])
            time.sleep(5)
            agent.host.partition()
        case "frozen agent":
            agent.process.send_signal(SIGSTOP)
        case "frozen chisme run":
            candidate.send_signal(SIGSTOP)
        case "frozen host":
            agent.host.signal_all(SIGSTOP)
        case "rejecting firewall":
            agent.host.set_rules(["iif eth0 reject"])


def term_files():
    """Returns the job's log for each term. Sorting by PID puts the oldest term first."""
    return sorted(Path().glob("term-*"), key=lambda path: int(path.name.split("-")[1]))
