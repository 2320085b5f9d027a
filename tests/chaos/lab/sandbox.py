"""Runs the lab in its own network, mount and PID namespaces.

The lab is process 1 of its PID namespace. When it exits, the kernel kills all agents and removes
all interfaces and mounts. The lab exits when its stdin closes, so it cannot outlive `run`.
"""

import asyncio
import os
import pickle
import subprocess
import sys
import threading
from pathlib import Path

from lab.options import Options
from lab.rounds import run_rounds

UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]


def run_in_sandbox(options: Options) -> bool:
    """Runs the lab and returns whether it completed. Leaves no processes behind, even on error."""
    command = [*UNSHARE, sys.executable, "-B", "-m", "lab.sandbox"]
    # Start a new session, so that the terminal's Ctrl-C does not reach the lab and its agents.
    with subprocess.Popen(
        command, cwd=Path(__file__).parents[1], stdin=subprocess.PIPE, start_new_session=True
    ) as lab:
        assert lab.stdin is not None
        try:
            pickle.dump(options, lab.stdin)
            lab.stdin.flush()
            lab.wait()
        finally:
            lab.stdin.close()
            lab.wait()
    return lab.returncode == 0


def _exit_when_stdin_closes() -> None:
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def _main() -> None:
    if os.getpid() != 1:
        sys.exit("the lab changes the network and mounts: start it with tests/chaos/run")
    options = pickle.load(sys.stdin.buffer)
    threading.Thread(target=_exit_when_stdin_closes, daemon=True).start()
    asyncio.run(run_rounds(options))


if __name__ == "__main__":
    _main()
