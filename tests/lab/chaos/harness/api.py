"""A client for an agent's HTTP API, over its Unix socket."""

import asyncio
import json
import zlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from chaos.history.state import Record, Service

MAX_EVENT_BYTES = 1 << 20
# Tag values longer than this are recorded as a checksum to keep the history readable.
MAX_RECORDED_TAG = 16


class RequestFailed(Exception):
    """The agent did not respond with status 200. The request may still have taken effect."""


class ErrorResponse(RequestFailed):
    """The agent responded with a status other than 200."""

    def __init__(self, status: int, body: bytes) -> None:
        self.status = status
        try:
            self.reason: str = json.loads(body)["error"]
        except (ValueError, KeyError):
            self.reason = body.decode(errors="replace")
        super().__init__(f"status {status}: {self.reason}")


@dataclass(frozen=True)
class ServerSentEvent:
    id: str | None
    # None if the event only carries an id.
    data: Any


class Api:
    """An API client. Requests never time out, because a frozen agent responds once it resumes."""

    def __init__(self, runtime_dir: Path) -> None:
        self._runtime_dir = runtime_dir

    async def request(self, method: str, path: str, body: Any = None) -> Any:
        """Sends a request and returns the parsed JSON response."""
        _, content = await self.request_with_headers(method, path, body)
        return content

    async def request_with_headers(
        self, method: str, path: str, body: Any = None
    ) -> tuple[dict[str, str], Any]:
        async with self._open(method, path, body, {}) as (headers, response):
            content = await response.read()
        try:
            return headers, json.loads(content)
        except ValueError as error:
            raise RequestFailed("the response is incomplete") from error

    async def send(self, method: str, path: str, body: Any = None) -> None:
        """Like `request`, for a response without a body."""
        async with self._open(method, path, body, {}):
            pass

    @asynccontextmanager
    async def follow(self, path: str, last_id: str | None = None) -> AsyncIterator["EventStream"]:
        headers = {} if last_id is None else {"Last-Event-ID": last_id}
        async with self._open("GET", path, None, headers) as (_, response):
            yield EventStream(response)

    @asynccontextmanager
    async def _open(
        self, method: str, path: str, body: Any, headers: dict[str, str]
    ) -> AsyncIterator[tuple[dict[str, str], asyncio.StreamReader]]:
        socket = next(self._runtime_dir.glob("*.sock"), None)
        if socket is None:
            raise RequestFailed("the agent has no socket")
        content = "" if body is None else json.dumps(body)
        # Use HTTP/1.0 so that the response is not chunked and ends when the connection closes.
        lines = [f"{method} {path} HTTP/1.0", "Host: localhost", f"Content-Length: {len(content)}"]
        lines += [f"{name}: {value}" for name, value in headers.items()]
        try:
            reader, writer = await asyncio.open_unix_connection(socket, limit=MAX_EVENT_BYTES)
            try:
                writer.write("\r\n".join([*lines, "", content]).encode())
                head = await reader.readuntil(b"\r\n\r\n")
                status = int(head.split()[1])
                if status != 200:
                    raise ErrorResponse(status, await reader.read())
                fields = [line.partition(": ") for line in head.decode().splitlines()]
                yield {name: value for name, _, value in fields}, reader
            finally:
                writer.close()
        except (OSError, EOFError) as error:
            raise RequestFailed(str(error)) from error


class EventStream:
    def __init__(self, response: asyncio.StreamReader) -> None:
        self._response = response

    async def next(self) -> ServerSentEvent:
        """Waits for an event. At the end of the stream, `Api.follow` raises `RequestFailed`."""
        block = await self._response.readuntil(b"\n\n")
        fields = {}
        for line in block.decode().splitlines():
            name, _, value = line.partition(": ")
            fields[name] = value
        return ServerSentEvent(fields.get("id"), json.loads(fields.get("data", "null")))


def node_name(node: int) -> str:
    return f"n{node}@lab.test"


def node_number(name: str) -> int:
    return int(name.removeprefix("n").removesuffix("@lab.test"))


def message_name(data: str) -> str:
    return data.split(" ")[0]


def checksum(text: str) -> int:
    return zlib.crc32(text.encode())


def abbreviate(tag_value: str) -> str:
    return tag_value if len(tag_value) <= MAX_RECORDED_TAG else f"crc:{checksum(tag_value)}"


def parse_record(member: Any) -> Record:
    """Extracts the record from a `/v1/members` entry."""
    tags = {key: abbreviate(value) for key, value in member["tags"].items()}
    for service in member["services"]:
        if service["name"] == "web":
            return Record(tags, Service(service["port"], service["status"]))
    return Record(tags, web=None)


def parse_statuses(services: list[Any]) -> dict[str, str]:
    """Returns the status and version of each service except `web`, which is part of `Record`."""
    statuses = {}
    for service in services:
        if service["name"] != "web":
            statuses[service["name"]] = f"{service['status']} {service['version']}".strip()
    return statuses
