"""The membership systems that the benchmarks can measure, and a cluster of their nodes.

A system has one method, `start(name, address, seed, host)`. It returns a node with a `name`, a
`process`, and the node's `events` in the format of `chisme agent --events json`.
"""

import argparse
import base64
import json
import os
import re
import shlex
import shutil
import subprocess
import threading
import time
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import Path

from testbed.agent import Agent, EventFile
from testbed.network import LOCAL
from testbed.process import Child
from testbed.sandbox import WORK_DIR, wait_until

RELEASE = Path(__file__).parents[3] / os.environ.get("CARGO_TARGET_DIR", "target") / "release"
CHISME = Path(os.environ.get("CHISME", RELEASE / "chisme")).resolve()
CROWD = Path(os.environ.get("CROWD", RELEASE / "examples/crowd")).resolve()


def parse_system(text):
    """Parses a system name followed by optional flags.

    The name is `chisme`, `serf`, `erl`, or the path of a program that behaves like the agent.
    """
    name, *flags = shlex.split(text)
    program = CHISME if name == "chisme" else name
    path = shutil.which(program)
    if path is None:
        raise argparse.ArgumentTypeError(f"{program} is missing: see tests/lab/bench/README.md")
    system = {"serf": Serf, "erl": Erlang, "foca-node": Foca}.get(Path(name).name, AgentLike)
    return system(Path(path).resolve(), flags)


@dataclass
class AgentLike:
    """The chisme agent, or a program that takes the same flags and prints the same events."""

    program: Path
    flags: list[str]

    def start(self, name, address, seed, host):
        agent = Agent(self.program, f"{name}@measure.test", host)
        addresses = ["--bind", f"{address}:4747", "--connect", f"{seed}:4747"]
        agent.start(*addresses, "--log", "warn", *self.flags)
        return agent


class Foca(AgentLike):
    """The program on plain foca, whose events name each member by its address."""

    def start(self, name, address, seed, host):
        agent = super().start(name, address, seed, host)
        agent.name = address
        return agent


@dataclass
class Serf:
    """The Serf agent, with encryption."""

    program: Path
    flags: list[str]

    def start(self, name, address, seed, host):
        key = base64.b64encode(b"k" * 32).decode()
        command = [self.program, "agent", f"-node={name}", f"-encrypt={key}", "-log-level=info"]
        command += [f"-bind={address}:7946", f"-rpc-addr={address}:7373"]
        command += [f"-retry-join={seed}:7946", "-retry-interval=2s", *self.flags]
        return SerfNode(name, Child(command, f"{name}.log", host, stdout=subprocess.PIPE))


class SerfNode:
    """A running Serf agent.

    Events are read from its log, because Serf delays its event handlers in order to coalesce
    events.
    """

    def __init__(self, name, process):
        self.name = name
        self.process = process
        self.events = EventFile(Path(f"serf-{process.pid}.jsonl"))
        threading.Thread(target=self._translate_log).start()

    def _translate_log(self):
        """Timestamps each line as it arrives because Serf logs only whole seconds."""
        states = {}
        for line in self.process.stdout:
            if match := re.search(r"EventMember(Join|Failed): (\S+)", line):
                change, peer = match.groups()
                states[peer] = "up" if change == "Join" else "down"
                count = list(states.values()).count("up")
                event = {"t": time.time_ns(), "event": states[peer], "peer": peer, "n": count}
                with self.events.path.open("a") as file:
                    print(json.dumps(event), file=file)


@dataclass
class Erlang:
    """An Erlang node that runs `erlang_node.erl`."""

    program: Path
    flags: list[str]

    def start(self, name, address, seed, host):
        beam = WORK_DIR / "erlang_node.beam"
        if not beam.exists():
            source = Path(__file__).with_name("erlang_node.erl")
            subprocess.run([self.program.with_name("erlc"), "-o", WORK_DIR, source], check=True)
        ip = "{" + address.replace(".", ",") + "}"
        command = [self.program, "-noinput", "-name", f"node@{address}", "-setcookie", "measure"]
        # Give all nodes the same port instead of running epmd, as container deployments do.
        command += ["-start_epmd", "false", "-erl_epmd_port", "4370"]
        command += ["-kernel", "inet_dist_use_interface", ip]
        command += ["-kernel", "inet_dist_connect_options", f"[{{ip,{ip}}}]"]
        command += [*self.flags, "-pa", WORK_DIR, "-s", "erlang_node", "main", f"node@{seed}"]
        events = EventFile(WORK_DIR / f"{name}.jsonl")
        with events.path.open("a") as output:
            process = Child(command, f"{name}.log", host, stdout=output)
        return ErlangNode(f"node@{address}", process, events)


@dataclass(eq=False)
class ErlangNode:
    name: str
    process: Child
    events: EventFile


def loopback_address(number):
    return str(IPv4Address("127.100.0.0") + number)


class Cluster:
    """A cluster of numbered nodes that all run the same system. The first to start is the seed."""

    def __init__(self, system):
        self.nodes = {}
        self._system = system
        self._seed = None

    @classmethod
    def form(cls, system, size):
        """Starts nodes 1 to `size` on loopback and waits until they all see each other."""
        cluster = cls(system)
        for number in range(1, size + 1):
            cluster.start(number)
        cluster.wait_until_complete()
        return cluster

    def __iter__(self):
        return iter(self.nodes.values())

    def start(self, number, host=LOCAL):
        address = loopback_address(number) if host is LOCAL else host.address
        self._seed = self._seed or address
        self.nodes[number] = self._system.start(f"n{number}", address, self._seed, host)

    def kill(self, number):
        self.nodes[number].process.kill()
        self.nodes[number].process.wait()

    def is_complete(self):
        """Returns whether every node sees every node as up. Raises if a process has exited."""
        for node in self:
            node.process.expect_running()
        return all(node.events.members_up() == len(self.nodes) for node in self)

    def wait_until_complete(self, timeout=300):
        wait_until(f"all {len(self.nodes)} nodes see each other", self.is_complete, timeout)

    def count_downs(self, peer=None):
        return sum(len(node.events.downs(peer)) for node in self)

    def cpu_seconds(self):
        return sum(node.process.cpu_seconds() for node in self)

    def wakeups(self):
        return sum(node.process.wakeups() for node in self)
