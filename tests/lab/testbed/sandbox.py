"""Calls a function in its own network, mount and PID namespaces.

The function runs as process 1 of its PID namespace. When it returns, the kernel kills all other
processes and removes all interfaces and mounts, so the function needs no clean-up code. The
sandbox exits when its stdin closes, so it cannot outlive the caller.
"""

import os
import pickle
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, NoReturn

UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]
# The working directory in a sandbox. It is on a private tmpfs and disappears with the sandbox.
WORK_DIR = Path("/run/work")
# The number of log files whose last lines are printed after a failure.
MAX_LOGS_SHOWN = 20


class Failed(SystemExit):
    """Raised when a sandbox fails. The reason has already been printed.

    If this exception is not caught, the script exits with status 1.
    """


def run(function: Callable[..., Any], *arguments: Any, new_session: bool = False) -> Any:
    """Calls the function in a new sandbox and returns its result.

    As with `multiprocessing`, the function, arguments and result are pickled. Paths must be
    absolute. An exception in any thread fails the sandbox.

    `new_session` shields the sandbox from the load of other commands in the same terminal, on
    kernels that share the CPU equally between sessions (autogroup scheduling).
    """
    if os.geteuid() != 0:
        raise Failed("error: this script creates network namespaces: run it as root")
    with TemporaryFile() as result:
        command = [*UNSHARE, sys.executable, "-B", __file__, str(result.fileno())]
        # Leave the caller's process group so that Ctrl-C does not reach the agents.
        child = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            pass_fds=[result.fileno()],
            start_new_session=new_session,
            process_group=None if new_session else 0,
        )
        try:
            pickle.dump(sys.path, child.stdin)
            pickle.dump((function, arguments), child.stdin)
            child.stdin.flush()
            child.wait()
        finally:
            child.stdin.close()
            child.wait()
        if child.returncode != 0:
            raise Failed("error: the run could not be completed")
        result.seek(0)
        return pickle.load(result)


def wait_until(
    what: str, condition: Callable[[], object], timeout: float = 90, interval: float = 0.1
) -> float:
    """Polls the condition until it holds and returns the elapsed seconds."""
    started = time.monotonic()
    while not condition():
        if time.monotonic() - started > timeout:
            raise TimeoutError(f"timed out after {timeout} s waiting until {what}")
        time.sleep(interval)
    return time.monotonic() - started


def _main() -> NoReturn:
    if os.getpid() != 1:
        sys.exit("the sandbox changes the network and mounts: start it with sandbox.run")
    sys.path[:] = pickle.load(sys.stdin.buffer)
    function, arguments = pickle.load(sys.stdin.buffer)
    threading.Thread(target=_exit_when_stdin_closes, daemon=True).start()
    threading.excepthook = lambda failure: _abort(failure.exc_value)
    sys.stdout.reconfigure(line_buffering=True)
    try:
        _set_up()
        with open(int(sys.argv[1]), "wb") as result:
            pickle.dump(function(*arguments), result)
    except BaseException as error:
        _abort(error)
    # Skip the interpreter's shutdown, which would wait for the function's threads.
    os._exit(0)


def _set_up() -> None:
    # Some tools live in sbin, which is not on every user's PATH.
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    # Mount a private /run so that files and namespace names do not collide with other sandboxes.
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run"], check=True)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    WORK_DIR.mkdir()
    os.chdir(WORK_DIR)


def _exit_when_stdin_closes() -> NoReturn:
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def _abort(error: BaseException) -> NoReturn:
    """Prints the last lines of the most recent logs, followed by the error, and then exits."""
    try:
        logs = [log for log in WORK_DIR.rglob("*.log") if log.stat().st_size]
        for log in sorted(logs, key=os.path.getmtime)[-MAX_LOGS_SHOWN:]:
            subprocess.run(["tail", "--verbose", "--lines=8", log], stdout=sys.stderr)
    finally:
        traceback.print_exception(error)
        os._exit(1)


if __name__ == "__main__":
    _main()
