#!/usr/bin/env python3
"""Measures `chisme run --leader` on three real agents: the time without a leader, and the time with two.

Usage, as root: CHISME=PATH tests/bench/leader.py [ROUNDS]. Each fault gets its own network namespaces, which end with the script.
"""

import contextlib
import itertools
import os
import secrets
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

CHISME = os.environ["CHISME"]
HOSTS = [1, 2, 3]

# It writes the time 100 times a second, and ignores SIGTERM unless the file `polite` exists.
PROGRAM = """
import os, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: os.path.exists("polite") and sys.exit())
with open(f"term-{os.getpid()}-{sys.argv[1]}", "w", buffering=1) as term:
    while True:
        print(time.monotonic(), file=term)
        time.sleep(0.01)
"""

FILTER = "ip netns exec h$H nft 'add table ip f; add chain ip f i { type filter hook input priority 0; }; add rule ip f i iif eth0 %s'"
LOSS = f"(for H in 1 2 3; do {FILTER % 'numgen random mod 100 < 30 drop'}; done)"
KILL_HOST = "kill -9 $(ip netns pids h$H)"

MAX_FIRST_ELECTION = 3.5

# Each fault: its command for the leader's host H, the longest time without a leader, and whether two leaders are a failure.
FAULTS = {
    "graceful end": ("touch polite; kill $RUN", 0.2, True),
    "kill -9 of the agent": ("kill -9 $AGENT", 3, True),
    "kill -9 of chisme run": ("kill -9 $RUN", 3, True),
    "dead host": (f"ip link set p$H nomaster; {KILL_HOST}", 3, True),
    "partition": ("ip link set p$H nomaster", 3, True),
    "partition at 30 % loss": (f"{LOSS}; sleep 5; ip link set p$H nomaster", None, True),
    "frozen agent": ("kill -STOP $AGENT", None, True),
    "frozen chisme run": ("kill -STOP $RUN", None, True),
    "frozen host": ("kill -STOP $(ip netns pids h$H)", None, False),
    "rejecting firewall": (FILTER % "reject", None, True),
}


def sh(script, check=True, **variables):
    subprocess.run(["sh", "-c", script], check=check, env=os.environ | {key: str(value) for key, value in variables.items()})


def start(host, *arguments):
    environment = os.environ | {"CHISME_RUNTIME_DIR": f"{os.getcwd()}/run-{host}"}
    return subprocess.Popen(["ip", "netns", "exec", f"h{host}", CHISME, *arguments], env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def wait_for_terms(count):
    """Returns the files of all terms, the oldest first, once there are that many."""
    deadline = time.monotonic() + 90
    while len(terms := sorted(Path().glob("term-*"), key=lambda path: int(path.name.split("-")[1]))) < count:
        assert time.monotonic() < deadline, "nobody leads"
        time.sleep(0.1)
    return terms


def measure(fault):
    """Prints the seconds until the first leader, the seconds without a leader after the fault, and the seconds with two."""
    sh("mount -t tmpfs tmpfs /run && ip link add lan up type bridge")
    os.environ["CHISME_COOKIE"] = secrets.token_hex(32)
    agents, runs = {}, {}
    for host in HOSTS:
        sh("""ip netns add h$H && ip link add p$H master lan up type veth peer eth0 netns h$H &&
            ip -n h$H address add 10.0.0.$H/24 dev eth0 && ip -n h$H link set eth0 up && ip -n h$H link set lo up""", H=host)
        agents[host] = start(host, "agent", "--name", f"n{host}@h{host}.test", "--connect", "10.0.0.1", "--connect", "10.0.0.2")
    for host in HOSTS:
        assert start(host, "wait", "--members", "3").wait() == 0, "the agents do not join"
    started = time.monotonic()
    for host in HOSTS:
        runs[host] = start(host, *"run --leader job --max-candidates 3 --".split(), sys.executable, "-IS", "-c", PROGRAM, str(host))
    leader = int(wait_for_terms(1)[0].name[-1])
    time.sleep(2 + secrets.randbelow(100) / 100)
    sh(FAULTS[fault][0], H=leader, AGENT=agents[leader].pid, RUN=runs[leader].pid)
    wait_for_terms(2)
    time.sleep(1)
    sh("ip netns pids h$H | xargs -r kill -CONT", check=False, H=leader)
    time.sleep(3)
    terms = [[float(line) for line in term.read_text().split()] for term in wait_for_terms(2)]
    gap = terms[1][0] - max(moment for moment in terms[0] if moment < terms[1][0])
    overlap = 0
    for old, new in itertools.pairwise(terms):
        late = [moment for moment in old if new and moment >= new[0]]
        overlap += late[-1] - late[0] if late else 0
    print(terms[0][0] - started, gap, overlap)


def main(rounds):
    isolated = ["unshare", "--net", "--mount-proc", "--pid", "--kill-child", sys.executable, Path(__file__).resolve()]
    results = {fault: [] for fault in FAULTS}
    for _ in range(rounds):
        running = {fault: subprocess.Popen([*isolated, fault], stdout=subprocess.PIPE, text=True) for fault in FAULTS}
        for fault, process in running.items():
            results[fault].append([float(number) for number in process.communicate()[0].split()])
    firsts = [first for runs in results.values() for first, _, _ in runs]
    has_passed = max(firsts) <= MAX_FIRST_ELECTION
    print(f"first election: {statistics.median(firsts):.2f} s (worst {max(firsts):.2f}, target {MAX_FIRST_ELECTION})"
          f"{'' if has_passed else ': MISSED'}")
    for fault, (_, max_gap, is_exclusive) in FAULTS.items():
        _, gaps, overlaps = zip(*results[fault])
        gap = statistics.median(gaps)
        is_met = (max_gap is None or max(gaps) <= max_gap) and not (is_exclusive and max(overlaps))
        has_passed &= is_met
        print(f"{fault}: without a leader {gap:.2f} s (worst {max(gaps):.2f}, target {max_gap}); "
              f"two leaders {max(overlaps):.2f} s at worst{'' if is_met else ': MISSED'}")
    sys.exit(0 if has_passed else 1)


if os.getpid() == 1 and sys.argv[-1] in FAULTS:
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory, contextlib.chdir(directory):
        measure(sys.argv[-1])
else:
    main(int(sys.argv[1]) if sys.argv[1:] else 5)
