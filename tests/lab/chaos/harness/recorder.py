"""Provides the lab's clock and writes the history file."""

import time
from pathlib import Path

from chaos.history import file
from chaos.history.entries import Entry


class Recorder:
    def __init__(self, folder: Path) -> None:
        self.entries: list[Entry] = []
        self._origin = time.monotonic()
        # Use line buffering so that the history survives an interrupted run.
        self._file = (folder / file.FILE_NAME).open("w", buffering=1)

    def now(self) -> float:
        return self.since_start(time.monotonic())

    def since_start(self, monotonic: float) -> float:
        """Converts a monotonic clock reading to seconds since the start of the run."""
        return round(monotonic - self._origin, 6)

    def add(self, entry: Entry) -> None:
        self.entries.append(entry)
        self._file.write(file.encode(entry))
