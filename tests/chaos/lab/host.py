"""Manages a host's processes: an agent, a leader program that is stopped and frozen along with the
agent, and a web server under `chisme run` that outlives the agent.
"""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
from asyncio.subprocess import Process as Child
from contextlib import suppress
from pathlib import Path

from history.entries import (
    Exited,
    Frozen,
    Panicked,
    PowerLost,
    Process,
    Started,
    Stopped,
    Thawed,
    Usage,
)
from lab.api import Api, RequestFailed, node_name
from lab.clock import Clock
from lab.network import enter_host, possible_addresses
from lab.options import Options
from lab.recorder import Recorder

AGENT_PORT = 4747
DNS_PORT = 8600
PROGRAM_PORT = 9000
# The leader programs form a separate cluster, whose cookie is never rotated.
LEADER_PORT = 4800
LEADER_COOKIE = "the cookie of the leader programs"
SEEDS = [address for node in (1, 2, 3) for address in possible_addresses(node)]
POLL_SECONDS = 0.03


class Host:
    def __init__(
        self, node: int, nodes: int, options: Options, clock_library: Path, recorder: Recorder
    ) -> None:
        self.node = node
        # The current or most recent agent process.
        self.process = Process(node, run=0)
        # Set once the agent responds, and cleared when it is stopped.
        self.ready = asyncio.Event()
        # The boot number, incremented on each power loss.
        self.boot = 1
        # Incremented each time `chisme run` starts.
        self.program_version = 0

        self._nodes = nodes
        self._programs = options.programs
        self._recorder = recorder
        self._folder = options.folder / f"n{node}"
        self._folder.mkdir(mode=0o700)
        self._runtime_dir = Path(f"/run/n{node}")
        self._agent: Child | None = None
        self._leader: Child | None = None
        self._program: Child | None = None
        self._program_lock = asyncio.Lock()
        self._watcher: asyncio.Task | None = None
        self._is_stopping = False

        self.api = Api(self._runtime_dir)
        self.clock = Clock(clock_library, self._folder / "clock-offset")
        self.cookie_file = self._folder / "cookie"
        self.config_file = self._folder / "agent.toml"
        self.status_file = self._folder / "status"
        self.program_log = self._folder / "program.log"
        self.agent_log = self._folder / "agent.log"
        self.leader_log = self._folder / "leader.log"

    def is_running(self) -> bool:
        return self._agent is not None and self._agent.returncode is None

    async def start(self) -> None:
        """Starts the host's processes, and waits until the agent responds or exits."""
        self.process = Process(self.node, self.process.run + 1)
        self._is_stopping = False
        self._recorder.add(Started(self._recorder.now(), self.process))
        self._agent = await self._spawn(self._agent_command(), self.agent_log, {})
        self._watcher = asyncio.create_task(self._record_exit(self._agent))
        with self.leader_log.open("a") as log:
            # Close any open term, because a killed leader cannot log that its term ended.
            log.write("no\n")
        cookie = {"CHISME_COOKIE": LEADER_COOKIE}
        self._leader = await self._spawn(self._leader_command(), self.leader_log, cookie)
        async with self._program_lock:
            if self._program is None:
                await self._start_program()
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
            await child.wait()
        if self._watcher is not None:
            await self._watcher

    async def lose_power(self) -> None:
        """Kills all processes and clears the runtime directory. The caller blocks the network."""
        self.boot += 1
        self._recorder.add(PowerLost(self._recorder.now(), self.node))
        await self.stop(signal.SIGKILL)
        async with self._program_lock:
            await self._stop_program(signal.SIGKILL)
        shutil.rmtree(self._runtime_dir)

    async def restart_program(self, how: signal.Signals) -> None:
        """Restarts `chisme run` with the next version, unless the host is powered off."""
        async with self._program_lock:
            if self._program is not None:
                await self._stop_program(how)
                await self._start_program()

    def signal_agent(self, number: signal.Signals) -> None:
        if self._agent is not None and self.is_running():
            with suppress(ProcessLookupError):
                os.kill(self._agent.pid, number)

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
        variables = {"CHISME_RUNTIME_DIR": str(self._runtime_dir), "HOME": str(self._folder)}
        return await asyncio.to_thread(
            subprocess.run,
            [self._programs.chisme, *arguments],
            env=variables | self.clock.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def record_usage(self) -> None:
        if self._agent is None or not self.is_running():
            return
        proc = Path(f"/proc/{self._agent.pid}")
        resident_pages = int((proc / "statm").read_text().split()[1])
        usage = Usage(
            self._recorder.now(),
            self.node,
            resident_kib=resident_pages * os.sysconf("SC_PAGE_SIZE") // 1024,
            descriptors=len(os.listdir(proc / "fd")),
            log_bytes=self.agent_log.stat().st_size,
        )
        self._recorder.add(usage)

    def record_panics(self) -> None:
        for log in (self.agent_log, self.leader_log, self.program_log):
            for line in log.read_text(errors="replace").splitlines():
                if "panicked" in line:
                    self._recorder.add(Panicked(self._recorder.now(), self.node, line))

    def _agent_command(self) -> list[str]:
        program = self._programs.chisme
        if self._programs.old_chisme is not None and self.node % 2 == 0:
            program = self._programs.old_chisme
        return [
            str(program),
            "agent",
            f"--name={node_name(self.node)}",
            f"--cookie-file={self.cookie_file}",
            f"--config={self.config_file}",
            f"--runtime-dir={self._runtime_dir}",
            f"--dns=0.0.0.0:{DNS_PORT}",
            *(f"--connect={seed}" for seed in SEEDS),
        ]

    def _leader_command(self) -> list[str]:
        seeds = [f"{seed}:{LEADER_PORT}" for seed in SEEDS]
        bind = f"0.0.0.0:{LEADER_PORT}"
        return [str(self._programs.leader), node_name(self.node), str(self._nodes), bind, *seeds]

    async def _start_program(self) -> None:
        self.program_version += 1
        server = Path(__file__).with_name("program.py")
        command = [str(self._programs.chisme), "run", f"--service=app:{PROGRAM_PORT}"]
        command += [f"--version={self.program_version}", "--drain=200ms", "--"]
        command += [sys.executable, "-IS", str(server), str(PROGRAM_PORT), str(self.status_file)]
        variables = {"CHISME_RUNTIME_DIR": str(self._runtime_dir)}
        self._program = await self._spawn(command, self.program_log, variables)

    async def _stop_program(self, how: signal.Signals) -> None:
        assert self._program is not None
        if self._program.returncode is not None:
            raise RuntimeError(f"`chisme run` has exited by itself: see {self.program_log}")
        os.kill(self._program.pid, how)
        await self._program.wait()
        self._program = None
        # Wait for the port: after SIGKILL, the `chisme run` supervisor takes a moment to stop the
        # server.
        while await self._is_port_in_use():
            await asyncio.sleep(POLL_SECONDS)

    async def _is_port_in_use(self) -> bool:
        command = [*enter_host(self.node), "ss", "-Hltn", f"sport = {PROGRAM_PORT}"]
        return bool(await asyncio.to_thread(subprocess.check_output, command))

    async def _spawn(self, command: list[str], log: Path, variables: dict[str, str]) -> Child:
        environment = {"PATH": os.environ["PATH"], "HOME": str(self._folder)}
        with log.open("a") as output:
            return await asyncio.create_subprocess_exec(
                *enter_host(self.node),
                *command,
                env=environment | self.clock.environment | variables,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )

    async def _is_healthy(self) -> bool:
        try:
            await self.api.request("GET", "/v1/health")
        except RequestFailed:
            return False
        return True

    async def _record_exit(self, agent: Child) -> None:
        status = await agent.wait()
        self._recorder.add(Exited(self._recorder.now(), self.process, status, self._is_stopping))

    def _expect_leader_running(self) -> None:
        """Raises if the leader program has exited, which would silently weaken the test."""
        if self._leader is not None and self._leader.returncode is not None:
            raise RuntimeError(f"the leader program has exited by itself: see {self.leader_log}")

    def _children(self) -> list[Child]:
        return [child for child in (self._agent, self._leader) if child is not None]

    def _signal(self, number: signal.Signals) -> None:
        for child in self._children():
            if child.returncode is None:
                with suppress(ProcessLookupError):
                    os.kill(child.pid, number)
