"""Clients that subscribe to an agent's events or messages, and record what they receive."""

import asyncio
import random
from contextlib import suppress

from chaos.history.entries import (
    EVENTS,
    Connection,
    MemberEvent,
    Missed,
    Reader,
    ReaderEntry,
    Received,
    Snapshot,
)
from chaos.harness.api import RequestFailed, ServerSentEvent, checksum, message_name, node_number
from chaos.harness.host import POLL_SECONDS, Host
from chaos.harness.recorder import Recorder


class Follower:
    """Runs one reader, which reconnects with Last-Event-ID, even across agent restarts."""

    def __init__(self, reader: Reader, host: Host, recorder: Recorder, rng: random.Random) -> None:
        self._reader = reader
        self._host = host
        self._recorder = recorder
        self._rng = rng
        self._last_id: str | None = None

    async def run(self) -> None:
        while True:
            await self._host.ready.wait()
            if self._reader.connection is Connection.STEADY:
                await self._follow()
                await asyncio.sleep(POLL_SECONDS)
            else:
                with suppress(asyncio.TimeoutError):
                    await asyncio.wait_for(self._follow(), self._rng.uniform(0.2, 4))
                await asyncio.sleep(self._rng.uniform(0, 2))

    async def _follow(self) -> None:
        """Records events until the connection closes."""
        topic = self._reader.topic
        path = "/v1/events" if topic == EVENTS else f"/v1/messages/{topic}"
        run = self._host.process.run
        with suppress(RequestFailed):
            async with self._host.api.follow(path, self._last_id) as stream:
                while True:
                    event = await stream.next()
                    self._last_id = event.id or self._last_id
                    if event.data is not None:
                        self._recorder.add(self._entry(event, run))

    def _entry(self, event: ServerSentEvent, run: int) -> ReaderEntry:
        origin = (self._recorder.now(), self._reader, run, self._last_id or "")
        data = event.data
        match data["event"]:
            case "message":
                text = data["data"]
                sender = node_number(data["from"])
                return Received(*origin, sender, message_name(text), checksum(text))
            case "missed":
                return Missed(*origin)
            case "snapshot":
                up = [node_number(name) for name in data["detail"].split()]
                return Snapshot(*origin, up, members_up=data["n"])
            case kind:
                peer = node_number(data["peer"]) if data.get("peer") else None
                return MemberEvent(*origin, kind, peer, members_up=data["n"])
