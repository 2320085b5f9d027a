"""A child process on one of a sandbox's hosts."""

import asyncio
import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO

from testbed.network import LOCAL, Namespace


class Child(subprocess.Popen):
    """A process that appends its stderr, and by default its stdout, to a log file.

    The process inherits only PATH, so that the user's CHISME_* variables cannot affect a test.
    """

    def __init__(
        self,
        command: Sequence[str | Path],
        log: str | Path,
        host: Namespace = LOCAL,
        variables: dict[str, str] | None = None,
        stdin: int = subprocess.DEVNULL,
        stdout: int | IO | None = None,
    ) -> None:
        environment = {"PATH": os.environ["PATH"], "HOME": str(Path(log).absolute().parent)}
        with open(log, "a") as output:
            super().__init__(
                [*host.enter, *command],
                env=environment | (variables or {}),
                stdin=stdin,
                stdout=stdout or output,
                stderr=output,
                text=True,
            )
        self._proc = Path(f"/proc/{self.pid}")

    def expect_running(self) -> None:
        if self.poll() is not None:
            raise RuntimeError(f"unexpected exit with status {self.returncode}: {self.args}")

    async def exited(self) -> int:
        """Like `wait`, but does not block the event loop."""
        if self.poll() is None:
            loop = asyncio.get_running_loop()
            has_exited = asyncio.Event()
            pidfd = os.pidfd_open(self.pid)
            loop.add_reader(pidfd, has_exited.set)
            try:
                await has_exited.wait()
            finally:
                loop.remove_reader(pidfd)
                os.close(pidfd)
        return self.wait()

    def cpu_seconds(self) -> float:
        """Returns the total CPU time of the process's live threads."""
        return sum(int(text.split()[0]) for text in self._thread_files("schedstat")) / 1e9

    def wakeups(self) -> int:
        """Returns the number of thread wakeups, measured as voluntary context switches."""
        return sum(_field(text, "voluntary_ctxt_switches") for text in self._thread_files("status"))

    def resident_kib(self) -> int:
        return _field((self._proc / "smaps_rollup").read_text(), "Rss")

    def private_kib(self) -> int:
        """Returns the amount of anonymous memory, which excludes pages mapped from the executable.
        """
        return _field((self._proc / "smaps_rollup").read_text(), "Anonymous")

    def peak_resident_kib(self) -> int:
        return _field((self._proc / "status").read_text(), "VmHWM")

    def descriptors(self) -> int:
        return len(os.listdir(self._proc / "fd"))

    def _thread_files(self, name: str) -> Iterator[str]:
        for thread in (self._proc / "task").iterdir():
            # Skip threads that have exited since the directory was listed.
            with suppress(FileNotFoundError, ProcessLookupError):
                yield (thread / name).read_text()


def _field(text: str, name: str) -> int:
    """Parses the number on the `name:` line of a /proc file."""
    return int(text.split(f"\n{name}:")[1].split()[0])
