"""An agent in a sandbox: its process, its CLI and its events."""

import json
import subprocess
from pathlib import Path
from typing import Any

from testbed.network import LOCAL, Namespace
from testbed.process import Child
from testbed.sandbox import WORK_DIR, wait_until

# Agents use the same cookie as the simulator so that they can join simulated members.
COOKIE = "c0" * 32


class EventFile:
    """A file in the format of `--events json`.

    The file is read only on demand. Events carry their own timestamps, so a benchmark can sleep
    while the cluster reacts to a fault.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._events: list[dict[str, Any]] = []
        self._offset = 0
        path.write_text("")

    def read(self) -> list[dict[str, Any]]:
        """Returns all events so far, ignoring a partially written last line."""
        with self.path.open("rb") as file:
            file.seek(self._offset)
            *lines, _ = file.read().split(b"\n")
        for line in lines:
            self._events.append(json.loads(line))
            self._offset += len(line) + 1
        return self._events

    def members_up(self) -> int:
        """Returns how many members the node currently sees as up, including itself."""
        events = self.read()
        return events[-1]["n"] if events else 0

    def downs(self, peer: str | None = None) -> list[float]:
        """Returns the Unix times of the node's `down` events, filtered by `peer` if it is given."""
        downs = [event for event in self.read() if event["event"] == "down"]
        return [event["t"] / 1e9 for event in downs if peer in (None, event["peer"])]


class Agent:
    """An agent's name, host and directories, which stay the same across restarts.

    `variables` is the environment of the agent and its CLI. By default, it only sets the cookie.
    """

    # `start` sets `process` and `events`, which belong to the most recent run of the agent.
    process: Child
    events: EventFile

    def __init__(
        self,
        program: Path,
        name: str,
        host: Namespace = LOCAL,
        parent_folder: Path = WORK_DIR,
        variables: dict[str, str] | None = None,
    ) -> None:
        self.name = name
        self.host = host
        self.folder = parent_folder / name.partition("@")[0]
        self.folder.mkdir(mode=0o700, exist_ok=True)
        self.log = self.folder / "agent.log"
        self.runtime_dir = Path("/run", self.folder.name)
        self._program = program
        self._variables = {"CHISME_RUNTIME_DIR": str(self.runtime_dir), "HOME": str(self.folder)}
        self._variables |= {"CHISME_COOKIE": COOKIE} if variables is None else variables

    def start(self, *flags: str, program: Path | None = None) -> None:
        """Starts the agent without waiting until it is ready. Pass `program` to run another build.
        """
        command = [program or self._program, "agent", "--name", self.name, "--events", "json"]
        self.events = EventFile(self.folder / "events.jsonl")
        with self.events.path.open("a") as events:
            self.process = Child(
                [*command, *flags], self.log, self.host, self._variables, stdout=events
            )

    def wait_until_listening(self) -> None:
        def has_reported():
            self.process.expect_running()
            return self.events.read()

        wait_until(f"{self.name} is listening", has_reported, interval=0.01)

    def run(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs a `chisme` command against this agent, with stderr merged into stdout."""
        result = subprocess.run(
            [self._program, *arguments],
            env=self._variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        if check and result.returncode != 0:
            raise RuntimeError(f"`chisme {' '.join(arguments)}` failed: {result.stdout}")
        return result

    def spawn(self, *arguments: str | Path) -> Child:
        """Starts a long-running `chisme` command on the agent's host, logging to program.log."""
        log = self.folder / "program.log"
        return Child([self._program, *arguments], log, self.host, self._variables)
