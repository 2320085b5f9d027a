"""The lab's clock, and the history that it writes."""

import time
from pathlib import Path

from history import file
from history.entries import Entry


class Recorder:
    def __init__(self, folder: Path) -> None:
        self.entries: list[Entry] = []
        self._origin = time.monotonic()
        # Line buffering keeps the history of a run that is interrupted.
        self._file = (folder / file.FILE_NAME).open("w", buffering=1)

    def now(self) -> float:
        return self.since_start(time.monotonic())

    def since_start(self, monotonic: float) -> float:
        """Converts a reading of the monotonic clock to the time of the history."""
        return round(monotonic - self._origin, 6)

    def add(self, entry: Entry) -> None:
        self.entries.append(entry)
        self._file.write(file.encode(entry))
