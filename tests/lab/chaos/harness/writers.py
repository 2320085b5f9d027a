"""Clients that publish messages, and change an agent's tags and `web` service."""

import asyncio
import dataclasses
import itertools
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from chaos.history.entries import CACHE, Outcome, Published, Publishing, RecordRead
from chaos.history.state import Record, Service
from chaos.harness.api import ErrorResponse, RequestFailed, abbreviate, checksum, parse_record
from chaos.harness.host import POLL_SECONDS, Host
from chaos.harness.recorder import Recorder

# The mean interval between record changes, in seconds.
RECORD_PAUSE = 5
# Message sizes in bytes, and their weights. The larger messages need several datagrams.
MESSAGE_SIZES = {0: 90, 900: 6, 3000: 3, 16000: 1}
SERVICE_PATH = "/v1/services/web"


@dataclass(frozen=True)
class Change:
    """A request, and the record that results from it."""

    method: str
    path: str
    body: Any
    result: Record


class Writer:
    """Publishes messages and edits the record through one agent, across agent restarts."""

    def __init__(self, host: Host, recorder: Recorder, rng: random.Random) -> None:
        self.host = host
        # The mean interval between messages, in seconds. Set at the start of each round.
        self.message_pause = 1.0
        # The last record that the agent confirmed.
        self.record = Record(tags={}, web=None)

        self._recorder = recorder
        self._rng = rng
        self._numbers = itertools.count(1)
        self._is_paused = True
        self._open_requests = 0
        # The record that would result from an unanswered request. The agent may or may not have
        # applied the change.
        self._unconfirmed: Record | None = None
        # The agent's run number when `record` was last verified.
        self._verified_run = 1
        # The host's boot number when `record` was last verified.
        self._boot = 1

    async def run(self) -> None:
        await asyncio.gather(self._publish_messages(), self._edit_record())

    def resume(self) -> None:
        self._is_paused = False

    async def pause(self) -> None:
        """Stops writing, waits for in-flight requests, and syncs `record` with the agent."""
        self._is_paused = True
        while self._open_requests:
            await asyncio.sleep(POLL_SECONDS)
        if self._is_record_in_doubt():
            await self._read_record()

    @asynccontextmanager
    async def _turn(self, mean_pause: Callable[[], float]) -> AsyncIterator[None]:
        """Sleeps for a random time, then waits until the writer is unpaused and the agent is ready.

        Calls `mean_pause` every 0.5 s so that a new mean also affects the current sleep.
        """
        remaining_share = self._rng.expovariate(1)
        while remaining_share * mean_pause() > 0.5:
            remaining_share -= 0.5 / mean_pause()
            await asyncio.sleep(0.5)
        await asyncio.sleep(remaining_share * mean_pause())
        while self._is_paused or not self.host.ready.is_set():
            await asyncio.sleep(POLL_SECONDS)
        self._open_requests += 1
        yield
        self._open_requests -= 1

    async def _publish_messages(self) -> None:
        while True:
            async with self._turn(lambda: self.message_pause):
                (size,) = self._rng.choices(list(MESSAGE_SIZES), list(MESSAGE_SIZES.values()))
                await self._publish(size)

    async def _publish(self, size: int) -> None:
        process = self.host.process
        name = f"{process.node}.{process.run}.{next(self._numbers)}"
        data = f"{name} {self._rng.randbytes(size // 2).hex()}"
        self._recorder.add(Publishing(self._recorder.now(), process, CACHE, name, checksum(data)))
        try:
            await self.host.api.request("POST", f"/v1/messages/{CACHE}", {"data": data})
        except RequestFailed as error:
            self._recorder.add(Published(self._recorder.now(), name, outcome_of(error), str(error)))
        else:
            self._recorder.add(Published(self._recorder.now(), name, Outcome.CONFIRMED, error=""))

    async def _edit_record(self) -> None:
        while True:
            async with self._turn(lambda: 0.05 if self._is_record_in_doubt() else RECORD_PAUSE):
                if self._is_record_in_doubt():
                    await self._read_record()
                else:
                    await self._apply(self._random_change())

    def _is_record_in_doubt(self) -> bool:
        return self._unconfirmed is not None or self._verified_run != self.host.process.run

    async def _read_record(self) -> None:
        process, boot = self.host.process, self.host.boot
        try:
            members = await self.host.api.request("GET", "/v1/members")
        except RequestFailed:
            return
        (local,) = [member for member in members if member["local"]]
        found = parse_record(local)
        allowed = [self.record]
        if self._unconfirmed is not None:
            allowed.append(self._unconfirmed)
        if boot != self._boot:
            allowed = [Record(tags={}, web=None)]
        self._recorder.add(RecordRead(self._recorder.now(), process, found, allowed))
        self.record = found
        self._unconfirmed = None
        self._verified_run = process.run
        self._boot = boot

    async def _apply(self, change: Change) -> None:
        try:
            await self.host.api.request(change.method, change.path, change.body)
            self.record = change.result
        except RequestFailed:
            self._unconfirmed = change.result

    def _random_change(self) -> Change:
        choices = [self._set_tag, self._remove_tag, self._register, self._register]
        if self.record.web is not None:
            choices += [self._drain, self._deregister]
        return self._rng.choice(choices)()

    def _set_tag(self) -> Change:
        key = self._rng.choice("abc")
        # Occasionally pad the value so that it spans more than one datagram.
        value = str(next(self._numbers)) + "x" * self._rng.choice([0, 0, 0, 1500])
        tags = self.record.tags | {key: abbreviate(value)}
        return Change("PATCH", "/v1/tags", {key: value}, Record(tags, self.record.web))

    def _remove_tag(self) -> Change:
        key = self._rng.choice("abc")
        tags = dict(self.record.tags)
        tags.pop(key, None)
        return Change("PATCH", "/v1/tags", {key: None}, Record(tags, self.record.web))

    def _register(self) -> Change:
        port = 1000 + next(self._numbers) % 60_000
        result = Record(self.record.tags, Service(port, "running"))
        return Change("PUT", SERVICE_PATH, {"port": port}, result)

    def _drain(self) -> Change:
        assert self.record.web is not None
        result = Record(self.record.tags, dataclasses.replace(self.record.web, status="draining"))
        return Change("PATCH", SERVICE_PATH, {"status": "draining"}, result)

    def _deregister(self) -> Change:
        return Change("DELETE", SERVICE_PATH, None, Record(self.record.tags, web=None))


def outcome_of(error: RequestFailed) -> Outcome:
    """Maps a publish error to a delivery outcome."""
    if not isinstance(error, ErrorResponse):
        return Outcome.NO_ANSWER
    if error.status == 503 and error.reason.startswith("the message was not sent"):
        return Outcome.NOT_SENT
    if error.status == 503 and error.reason.startswith("the message may have been delivered"):
        return Outcome.MAYBE_DELIVERED
    return Outcome.OTHER_ERROR
