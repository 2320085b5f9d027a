"""Gives each host its own wall clock by preloading `clock.c`."""

import os
import struct
import subprocess
from pathlib import Path


def build_library(folder: Path) -> Path:
    library = folder / "clock.so"
    source = Path(__file__).with_name("clock.c")
    command = ["cc", "-shared", "-fPIC", "-O1", "-o", str(library), str(source), "-ldl"]
    # Set TMPDIR so that files left by an interrupted compiler are removed with the folder.
    subprocess.run(command, env=os.environ | {"TMPDIR": str(folder)}, check=True)
    return library


class Clock:
    """Controls the wall clock of processes started with `environment`."""

    def __init__(self, library: Path, offset_file: Path) -> None:
        self.environment = {"LD_PRELOAD": str(library), "CLOCK_OFFSET_FILE": str(offset_file)}
        self._offset_file = offset_file
        offset_file.touch()
        self.set_offset(0)

    def set_offset(self, seconds: int) -> None:
        # Write in place: running processes have the file mapped, so it must not be truncated or
        # replaced.
        with self._offset_file.open("r+b") as file:
            file.write(struct.pack("q", seconds))
