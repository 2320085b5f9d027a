"""Measures failed requests after each kind of fault, on the cluster from `kube up 5`.

All callers run at the same time, so they see the same fault and the same machine load. Prints a
`NAME = VALUE` line for each figure. `.ci/bench kubernetes` prepares the cluster and runs this.
"""

import argparse
import subprocess
import sys
import threading
import time
from contextlib import contextmanager

from bench.results import percentile
from kubernetes import workloads
from kubernetes.workloads import HERE, SERVICE_NODES, kube, kubectl
from testbed.sandbox import wait_until

# A trial begins when all requests have succeeded for this long.
WARM_UP_SECONDS = 5
# A trial ends when no request has failed for this long, or else after MAX_SECONDS.
QUIET_SECONDS = 15
MAX_SECONDS = 90
API_OUTAGE_SECONDS = 6

# Each fault is a context manager that causes it, yields the time at which it began, and repairs it.


@contextmanager
def power_loss(node, apps):
    began = time.time()
    kube("power_off", node)
    yield began
    kube("boot", node)


@contextmanager
def cut_off(node, apps):
    began = time.time()
    kube("cut", node)
    yield began
    kube("mend", node)


@contextmanager
def cut_off_from_nodes(node, apps):
    began = time.time()
    kube("isolate", node)
    yield began
    kube("reunite", node)


@contextmanager
def hang(node, apps):
    processes = workloads.service_processes(node)
    began = time.time()
    kube("on", node, "kill", "-STOP", *processes)
    yield began
    kube("on", node, "kill", "-CONT", *processes)


@contextmanager
def crash(node, apps):
    processes = workloads.service_processes(node)
    began = time.time()
    kube("on", node, "kill", "-KILL", *processes)
    yield began


@contextmanager
def rolling_update(node, apps):
    services = [app for app in apps if app != "traefik"]
    began = time.time()
    kubectl("rollout", "restart", "deployment", *services)
    for app in services:
        workloads.wait_for_rollout(app)
    yield began


@contextmanager
def api_outage(node, apps):
    began = time.time()
    kube("hide_api")
    time.sleep(API_OUTAGE_SECONDS)
    kube("show_api")
    yield began


FAULTS = [power_loss, cut_off, cut_off_from_nodes, hang, crash, rolling_update, api_outage]


class Callers:
    """Runs callers.py on node 1, and collects when each failed request was sent."""

    def __init__(self, targets):
        self.failures = {label: [] for label in targets}
        self._started = None
        arguments = [f"{label}={target}" for label, target in targets.items()]
        command = [HERE / "kube", "on", "1", sys.executable, HERE / "callers.py", *arguments]
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True)
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self):
        for line in self._process.stdout:
            label, sent, outcome = line.split()
            self._started = self._started or float(sent)
            if outcome == "failed":
                self.failures[label].append(float(sent))

    def seconds_without_failure(self):
        assert self._process.poll() is None, "the callers have ended"
        if self._started is None:
            return 0
        return time.time() - max(max(times, default=self._started) for times in self.failures.values())

    def stop(self):
        self._process.stdin.close()
        self._reader.join()
        assert self._process.wait() == 0, "the callers have failed"


def trial(fault, node, apps, targets):
    """Returns, for each caller, how many seconds after the fault each failed request was sent."""
    workloads.wait_until_whole(apps)
    callers = Callers(targets)
    wait_until("all requests succeed", lambda: callers.seconds_without_failure() > WARM_UP_SECONDS)
    with fault(node, apps) as began:
        deadline = time.time() + MAX_SECONDS
        time.sleep(QUIET_SECONDS)
        while callers.seconds_without_failure() < QUIET_SECONDS and time.time() < deadline:
            time.sleep(1)
        callers.stop()
    failures = {}
    for label, times in callers.failures.items():
        # A request that was in flight when the fault began counts as sent at that moment.
        failures[label] = sorted(max(sent - began, 0) for sent in times if sent > began - 1)
    return failures


def targets_in_default_cluster():
    service = workloads.service_address("billing")
    traefik = workloads.traefik_ip()
    return {
        "service": f"plain,{service}",
        "retries": f"retry,{service}",
        "pool": f"pool,{service}",
        "probe": f"plain,{workloads.service_address('probed')}",
        "agent": f"lookup,{traefik}:4780",
        "traefik": f"plain,{traefik}:8000",
    }


def summarize(runs, percent=50):
    """Returns a percentile of the time of the last failed request, and of their number."""
    count = percentile([len(times) for times in runs], percent)
    if count == 0:
        return "none"
    last = percentile([max(times, default=0) for times in runs], percent)
    if last > MAX_SECONDS - QUIET_SECONDS:
        return f"no end ({count})"
    return f"{last:.1f} s ({count})" if last < 10 else f"{last:.0f} s ({count})"


def main():
    parser = argparse.ArgumentParser(prog="run kubernetes-bench", description=__doc__)
    parser.add_argument("cluster", choices=["default", "tuned"], help="how `kube up` has started it")
    parser.add_argument("--runs", type=int, default=3, help="default: 3")
    arguments = parser.parse_args()

    # By default, the kernel remembers for two minutes that a connection attempt went to the dead
    # pod. A later connection from the same port would fail too, although Kubernetes has reacted.
    kube("on", 1, "sysctl", "net.netfilter.nf_conntrack_tcp_timeout_syn_sent=2")
    if arguments.cluster == "default":
        apps = ["billing", "probed", "traefik"]
        workloads.deploy(apps)
        targets = targets_in_default_cluster()
    else:
        apps = ["probed"]
        workloads.deploy(apps)
        targets = {"tuned": f"plain,{workloads.service_address('probed')}"}

    samples = {}
    for run in range(arguments.runs):
        for index, fault in enumerate(FAULTS):
            node = SERVICE_NODES[(run + index) % len(SERVICE_NODES)]
            for label, times in trial(fault, node, apps, targets).items():
                samples.setdefault((label, fault), []).append(times)
                print(f"run {run + 1}: {label} {fault.__name__}: {summarize([times])}", file=sys.stderr)

    for (label, fault), runs in samples.items():
        print(f"{label} {fault.__name__} = {summarize(runs)}")
        print(f"{label} {fault.__name__}.max = {summarize(runs, 100)}")
