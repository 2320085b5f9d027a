"""The candidates of a job under `chisme run --leader`.

During a round, they are killed, frozen and moved to other hosts, whatever their agents are going
through. No more than `COUNT` run at once, as the guarantees require.
"""

import asyncio
import random
import time
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM, Signals

from chaos.harness.host import POLL_SECONDS, Host
from chaos.harness.leaders import MAX_PAUSE_SECONDS
from testbed.process import Child

COUNT = 3
# The mean interval between two disturbances, in seconds.
DISTURBANCE_PAUSE = 5


class Candidates:
    def __init__(self, hosts: list[Host], rng: random.Random) -> None:
        self._hosts = hosts
        self._rng = rng
        self._commands: dict[Host, Child] = {}
        self._is_paused = True
        self._is_disturbing = False

    def start(self) -> None:
        for host in self._hosts[:COUNT]:
            self._commands[host] = host.start_candidate(COUNT)

    async def stop(self) -> None:
        for host in list(self._commands):
            await self._stop(host, SIGTERM)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / DISTURBANCE_PAUSE))
            if not self._is_paused:
                self._is_disturbing = True
                disturb = self._rng.choice([self._freeze, self._move, self._move])
                await disturb(self._rng.choice(list(self._commands)))
                self._is_disturbing = False

    def resume(self) -> None:
        self._is_paused = False

    async def pause(self) -> None:
        self._is_paused = True
        while self._is_disturbing:
            await asyncio.sleep(POLL_SECONDS)

    def leader(self) -> Host | None:
        """Returns the host whose program is working."""
        for host in self._commands:
            if time.time() - host.job_log.stat().st_mtime < MAX_PAUSE_SECONDS:
                return host
        return None

    async def _freeze(self, host: Host) -> None:
        self._commands[host].send_signal(SIGSTOP)
        await asyncio.sleep(self._rng.choice([0.5, 2, 4]))
        self._commands[host].send_signal(SIGCONT)

    async def _move(self, host: Host) -> None:
        """Stops a candidate, and at once starts another on any free host, including the same."""
        await self._stop(host, self._rng.choice([SIGKILL, SIGKILL, SIGTERM]))
        new = self._rng.choice([other for other in self._hosts if other not in self._commands])
        self._commands[new] = new.start_candidate(COUNT)

    async def _stop(self, host: Host, how: Signals) -> None:
        command = self._commands.pop(host)
        command.expect_running()
        command.send_signal(how)
        await command.exited()
