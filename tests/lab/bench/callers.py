"""A benchmark of what faults and deployments cost the callers of the `quota` example."""

import itertools
import math
import os
import random
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from signal import SIGSTOP

from testbed import sandbox
from testbed.network import create_lan
from bench.results import Results, percentile

ROOT = Path(__file__).resolve().parents[3]
# The build of quota.rs.
QUOTA = ROOT / os.environ.get("QUOTA", "target/release/examples/bench_quota")

# Maps each number of instances to their bound.
BOUNDS = {2: 3, 5: 5}
CALLER_HOST = 9
KEYS = 64
PARALLEL_RUNS = 5

# During these changes, no request without a key may fail.
DEPLOYMENTS = ["rolling restart", "instance added"]
# Maps each fault to its target: the median time of the last failed request that needs no lease.
FAULTS = {"crash": 0.1, "dead host": 3.5, "partition": 3.5, "SIGSTOP": 3.5, "deadlock": 4.5}
# The longest time without an owner for a key, in a deployment of five instances.
MAX_KEY_GAP = 0.2

# How long a fault is observed, in seconds. This outlasts the Down of a deadlocked instance.
FAULT_SECONDS = 18
# An outage that reaches into the last second of a run counts as lasting.
LAST_SECOND = 1


@dataclass
class Report:
    """What an instance prints every 10 ms."""

    time: float
    owned_keys: int
    has_billed: bool
    is_ready: bool


@dataclass
class Cost:
    """The result of one run. Times are in seconds, and infinite if the outage does not end."""

    failed: int
    last_failure: float
    failed_keyed: int
    last_keyed_failure: float
    failed_cached: int
    last_cached_failure: float
    key_gap: float
    leader_gap: float


def callers(rounds):
    """Measures how long requests without retries fail after each kind of fault."""
    runs = {}
    with ThreadPoolExecutor(PARALLEL_RUNS) as pool:
        for case in itertools.product([*DEPLOYMENTS, *FAULTS], BOUNDS):
            runs[case] = [pool.submit(sandbox.run, measure, *case) for _ in range(rounds)]
    results = Results()
    for (event, size), futures in runs.items():
        costs = [future.result() for future in futures]
        summarize(results, f"{event}, {size} instances", costs)
        for target in missed_targets(event, size, costs):
            results.missed.append(f"{event}, {size} instances: {target}")
    return results


def summarize(results, name, costs):
    for figure in ["failed", "failed_keyed", "failed_cached"]:
        results.figures[f"{name} {figure}"] = percentile([vars(one)[figure] for one in costs], 50)
    last_failures = ["last_failure", "last_keyed_failure", "last_cached_failure"]
    for figure in [*last_failures, "key_gap", "leader_gap"]:
        times = [vars(one)[figure] for one in costs]
        results.figures[f"{name} {figure}"] = show(percentile(times, 50))
        results.figures[f"{name} {figure}.max"] = show(max(times))


def show(seconds):
    if seconds == 0:
        return "none"
    return "lasting" if seconds == math.inf else f"{seconds:.{2 if seconds < 1 else 1}f} s"


def missed_targets(event, size, costs):
    if event in FAULTS:
        if percentile([cost.last_failure for cost in costs], 50) > FAULTS[event]:
            yield f"requests fail for over {FAULTS[event]} s"
        if percentile([cost.last_cached_failure for cost in costs], 50) > FAULTS[event]:
            yield f"requests to a cache fail for over {FAULTS[event]} s"
        return
    if any(cost.failed for cost in costs):
        yield "a request has failed"
    if size == 5 and any(cost.key_gap > MAX_KEY_GAP for cost in costs):
        yield f"a key had no owner for over {MAX_KEY_GAP} s"


class Instance:
    """An instance's host, and its latest process."""

    def __init__(self, host, bound):
        self.host = host
        self.bound = bound
        self.process = None
        self.started = 0

    def start(self):
        self.started = time.time()
        self.process = spawn(self.host, "instance", str(self.bound))

    def wait_until_ready(self):
        sandbox.wait_until(
            f"{self.host.name} is ready",
            lambda: any(report.is_ready for report in self.reports(self.started)),
        )

    def reports(self, since):
        return [
            Report(float(at), int(owned), billed == "true", ready == "true")
            for at, owned, billed, ready in read_output(self.host)
            if float(at) >= since
        ]


def measure(event, size):
    """Starts the service and a caller, and returns the cost of one fault or deployment."""
    bound = BOUNDS[size]
    count = bound if event == "instance added" else size
    *hosts, caller = create_lan([*range(1, count + 1), CALLER_HOST]).values()
    instances = [Instance(host, bound) for host in hosts]
    first = instances[:-1] if event == "instance added" else instances
    for instance in first:
        instance.start()
    spawn(caller, "caller")
    for instance in first:
        instance.wait_until_ready()
    sandbox.wait_until("an instance leads", lambda: find_leader(first))
    # Wait a random time so that the fault is not in phase with probes and lease renewals.
    time.sleep(random.uniform(2, 4))

    leader = find_leader(first)
    start = time.time()
    if event in FAULTS:
        inject(event, leader)
        time.sleep(FAULT_SECONDS)
    else:
        deploy(event, instances)
        time.sleep(3)
    end = time.time()
    # Let the last requests time out.
    time.sleep(1.5)

    reports = [report for instance in instances for report in instance.reports(start)]
    owned = [[one.time for one in reports if one.owned_keys >> key & 1] for key in range(KEYS)]
    return Cost(
        *failures(caller, "LIMIT", start, end),
        *failures(caller, "INC", start, end),
        *failures(caller, "CACHE", start, end),
        key_gap=max(longest_gap(times, start, end) for times in owned),
        leader_gap=longest_gap([one.time for one in reports if one.has_billed], start, end),
    )


def deploy(event, instances):
    if event == "instance added":
        instances[-1].start()
        instances[-1].wait_until_ready()
        return
    for instance in instances:
        instance.process.terminate()
        if instance.process.wait(timeout=30) != 0:
            raise RuntimeError(f"{instance.host.name} did not stop gracefully")
        instance.start()
        instance.wait_until_ready()


def inject(fault, instance):
    match fault:
        case "crash":
            instance.process.kill()
        case "dead host":
            instance.host.power_off()
        case "partition":
            instance.host.partition()
        case "SIGSTOP":
            instance.process.send_signal(SIGSTOP)
        case "deadlock":
            instance.process.stdin.write(b"\n")


def find_leader(instances):
    for instance in instances:
        if any(report.has_billed for report in instance.reports(time.time() - 1)):
            return instance
    return None


def failures(caller, verb, start, end):
    """Returns how many requests have failed, and how long after `start` the last one was sent."""
    requests = [(float(at), ok) for at, kind, ok in read_output(caller) if kind == verb]
    if max(at for at, _ in requests) < end:
        raise RuntimeError("the caller has stopped early")
    failed = [at for at, ok in requests if start <= at <= end and ok == "false"]
    last = max(failed, default=start)
    return len(failed), math.inf if last > end - LAST_SECOND else last - start


def longest_gap(times, start, end):
    times = [start, *sorted(at for at in times if at <= end)]
    if times[-1] < end - LAST_SECOND:
        return math.inf
    return max(later - earlier for earlier, later in itertools.pairwise(times))


def spawn(host, role, *arguments):
    command = [*host.enter, QUOTA, role, f"{role}@{host.name}", *arguments, "10.0.0.1", "10.0.0.2"]
    with open(f"{host.name}.out", "a") as output, open(f"{host.name}.log", "a") as log:
        return subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=output, stderr=log, bufsize=0
        )


def read_output(host):
    """Returns the words of each complete line that the host's processes have printed."""
    *lines, _ = Path(f"{host.name}.out").read_text().split("\n")
    return [line.split() for line in lines]
