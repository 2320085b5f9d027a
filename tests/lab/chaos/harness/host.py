"""Manages a host's processes: an agent, a leader program that is stopped and frozen along with the
agent, and a web server under `chisme run` that outlives the agent.
"""

import asyncio
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from chaos.history.entries import (
    Exited,
    Frozen,
    Panicked,
    PoweredOff,
    Process,
    Started,
    Stopped,
    Thawed,
    Usage,
)
from chaos.harness.api import Api, RequestFailed, node_name
from chaos.harness.clock import Clock
from chaos.harness.network import namespace, possible_addresses
from chaos.harness.options import Options
from chaos.harness.recorder import Recorder
from testbed.agent import Agent
from testbed.process import Child

AGENT_PORT = 4747
DNS_PORT = 8600
PROGRAM_PORT = 9000
# The leader programs form a separate cluster, whose cookie is never rotated.
LEADER_PORT = 4800
LEADER_COOKIE = "the cookie of the leader programs"
SEEDS = [address for node in (1, 2, 3) for address in possible_addresses(node)]
POLL_SECONDS = 0.03
# The agents' flags in a run with mixed settings. All keep the time limits of the guarantees.
MIXED_SETTINGS = [[], ["--down-after=2s"], ["--max-freeze=15s"], ["--down-after=6s"]]


class Host:
    def __init__(
        self, node: int, nodes: int, options: Options, clock_library: Path, recorder: Recorder
    ) -> None:
        self.node = node
        # The current or most recent agent process.
        self.process = Process(node, run=0)
        # Set once the agent responds and cleared when it is stopped.
        self.ready = asyncio.Event()
        # The boot number, incremented on each power loss.
        self.boot = 1
        # Incremented each time `chisme run` starts.
        self.program_version = 0

        self._nodes = nodes
        self._programs = options.programs
        self._drops_icmp = options.drops_icmp()
        self._settings = []
        if options.mixes_settings():
            self._settings = MIXED_SETTINGS[node % len(MIXED_SETTINGS)]
        self._recorder = recorder
        self._namespace = namespace(node)
        self.clock = Clock(clock_library, options.folder / f"clock-offset-{node}")
        self._agent = Agent(
            self._programs.chisme,
            node_name(node),
            self._namespace,
            options.folder,
            self.clock.environment,
        )
        self._folder = self._agent.folder
        self._leader: Child | None = None
        self._program: Child | None = None
        self._program_lock = asyncio.Lock()
        self._watcher: asyncio.Task | None = None
        self._is_stopping = False

        self.api = Api(self._agent.runtime_dir)
        self.cookie_file = self._folder / "cookie"
        self.config_file = self._folder / "agent.toml"
        self.status_file = self._folder / "status"
        self.program_log = self._folder / "program.log"
        self.leader_log = self._folder / "leader.log"
        self.job_log = self._folder / "job.log"
        self.job_log.touch()

    def install_firewall(self) -> None:
        """Admits only the gossip ports from other hosts. The lab's clients may use any port."""
        rules = ["iifname lo accept", f"ip saddr 10.0.{self.node}.1 accept"]
        if self._drops_icmp:
            rules.append("meta l4proto icmp drop")
        rules += [
            "ct state established,related accept",
            f"meta l4proto {{ tcp, udp }} th dport {{ {AGENT_PORT}, {LEADER_PORT} }} accept",
            "drop",
        ]
        self._namespace.set_rules(rules)

    def is_running(self) -> bool:
        return self.process.run > 0 and self._agent.process.returncode is None

    async def start(self) -> None:
        """Starts the host's processes and waits until the agent responds or exits."""
        self.process = Process(self.node, self.process.run + 1)
        self._is_stopping = False
        self._recorder.add(Started(self._recorder.now(), self.process))
        self._start_agent()
        self._watcher = asyncio.create_task(self._record_exit(self._agent.process))
        with self.leader_log.open("a") as log:
            # Mark the end of any open leadership term, because a killed leader cannot log that
            # itself.
            log.write("no\n")
        variables = self.clock.environment | {"CHISME_COOKIE": LEADER_COOKIE}
        self._leader = Child(self._leader_command(), self.leader_log, self._namespace, variables)
        async with self._program_lock:
            if self._program is None:
                self._start_program()
        while self.is_running() and not await self._is_healthy():
            await asyncio.sleep(POLL_SECONDS)
        self.ready.set()

    async def stop(self, how: signal.Signals) -> None:
        self._expect_leader_running()
        self._is_stopping = True
        self.ready.clear()
        self._recorder.add(Stopped(self._recorder.now(), self.process, how.name))
        self._signal(how)
        for child in self._children():
            await child.exited()
        if self._watcher is not None:
            await self._watcher

    async def lose_power(self) -> None:
        """Kills the host's processes and clears its runtime directory.

        The caller must first disconnect the host from the network.
        """
        self.boot += 1
        self._recorder.add(PoweredOff(self._recorder.now(), self.node))
        await self.stop(signal.SIGKILL)
        async with self._program_lock:
            await self._stop_program(signal.SIGKILL)
        shutil.rmtree(self._agent.runtime_dir)

    async def restart_program(self, how: signal.Signals) -> None:
        """Restarts `chisme run` with the next version, unless the host is powered off."""
        async with self._program_lock:
            if self._program is not None:
                await self._stop_program(how)
                self._start_program()

    def start_candidate(self, bound: int) -> Child:
        command = ["run", "--leader=batch", f"--max-candidates={bound}", "--stop-timeout=300ms"]
        job = Path(__file__).with_name("job.py")
        return self._agent.spawn(*command, "--", sys.executable, "-IS", job, self.job_log)

    async def set_maintenance(self, enable: bool) -> None:
        await self.api.send("PUT", f"/v1/agent/maintenance?enable={str(enable).lower()}")

    def signal_agent(self, number: signal.Signals) -> None:
        if self.is_running():
            self._agent.process.send_signal(number)

    def replace_file(self, path: Path, text: str) -> None:
        unfinished = self._folder / "unfinished"
        unfinished.write_text(text)
        unfinished.replace(path)

    def freeze(self) -> None:
        self._recorder.add(Frozen(self._recorder.now(), self.node))
        self._signal(signal.SIGSTOP)

    def thaw(self) -> None:
        self._signal(signal.SIGCONT)
        self._recorder.add(Thawed(self._recorder.now(), self.node))

    def cookie(self) -> str:
        return self.cookie_file.read_text().strip()

    def set_cookie(self, cookie: str) -> None:
        self.cookie_file.touch(mode=0o600)
        self.cookie_file.write_text(cookie)

    async def run_command(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs `chisme` against this agent, with stderr merged into stdout."""
        return await asyncio.to_thread(self._agent.run, *arguments, check=False)

    def record_usage(self) -> None:
        if not self.is_running():
            return
        usage = Usage(
            self._recorder.now(),
            self.node,
            resident_kib=self._agent.process.resident_kib(),
            descriptors=self._agent.process.descriptors(),
            log_bytes=self._agent.log.stat().st_size,
        )
        self._recorder.add(usage)

    def record_panics(self) -> None:
        for log in (self._agent.log, self.leader_log, self.program_log):
            for line in log.read_text(errors="replace").splitlines():
                if "panicked" in line:
                    self._recorder.add(Panicked(self._recorder.now(), self.node, line))

    def _start_agent(self) -> None:
        self._agent.start(
            f"--cookie-file={self.cookie_file}",
            f"--config={self.config_file}",
            f"--dns=0.0.0.0:{DNS_PORT}",
            *self._settings,
            *(f"--connect={seed}" for seed in SEEDS),
            program=self._programs.old_chisme if self.node % 2 == 0 else None,
        )

    def _leader_command(self) -> list[str]:
        seeds = [f"{seed}:{LEADER_PORT}" for seed in SEEDS]
        bind = f"0.0.0.0:{LEADER_PORT}"
        return [str(self._programs.leader), node_name(self.node), str(self._nodes), bind, *seeds]

    def _start_program(self) -> None:
        self.program_version += 1
        server = Path(__file__).with_name("program.py")
        command = ["run", f"--service=app:{PROGRAM_PORT}", f"--tag=n{self.node}"]
        command += [f"--version={self.program_version}", "--drain=200ms", "--"]
        command += [sys.executable, "-IS", str(server), str(PROGRAM_PORT), str(self.status_file)]
        self._program = self._agent.spawn(*command)

    async def _stop_program(self, how: signal.Signals) -> None:
        assert self._program is not None
        if self._program.poll() is not None:
            raise RuntimeError(f"`chisme run` has exited by itself: see {self.program_log}")
        self._program.send_signal(how)
        await self._program.exited()
        self._program = None
        # Wait for the port: after SIGKILL, the `chisme run` supervisor takes a moment to stop the
        # server.
        while await self._is_port_in_use():
            await asyncio.sleep(POLL_SECONDS)

    async def _is_port_in_use(self) -> bool:
        command = ["ss", "-Hltn", f"sport = {PROGRAM_PORT}"]
        return bool(await asyncio.to_thread(self._namespace.run, *command))

    async def _is_healthy(self) -> bool:
        try:
            await self.api.request("GET", "/v1/health")
        except RequestFailed:
            return False
        return True

    async def _record_exit(self, agent: Child) -> None:
        status = await agent.exited()
        self._recorder.add(Exited(self._recorder.now(), self.process, status, self._is_stopping))

    def _expect_leader_running(self) -> None:
        """Raises if the leader program has exited, which would silently weaken the test."""
        if self._leader is not None and self._leader.poll() is not None:
            raise RuntimeError(f"the leader program has exited by itself: see {self.leader_log}")

    def _children(self) -> list[Child]:
        return [] if self._leader is None else [self._agent.process, self._leader]

    def _signal(self, number: signal.Signals) -> None:
        for child in self._children():
            child.send_signal(number)
