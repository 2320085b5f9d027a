"""Runs a shell command on a pseudo-terminal, and ends with its exit status. Usage: terminal.py COMMAND

Standard input is typed there, and standard output gets what appears there. The options of `script` differ between systems.
"""

import os
import pty
import select
import signal
import sys


def read(descriptor):
    try:
        return os.read(descriptor, 4096)
    except OSError:  # Linux reports the end of a terminal as an error.
        return b""


def forward(terminal, shell):
    """Copies keys and output until the shell has ended, and returns its wait status."""
    while True:
        ready, _, _ = select.select([0, terminal], [], [], 0.05)
        if terminal in ready:
            output = read(terminal)
            if not output:
                return os.waitpid(shell, 0)[1]
            os.write(1, output)
        if 0 in ready:
            keys = read(0)
            if not keys:
                sys.exit("the test has ended")
            os.write(terminal, keys)
        if not ready:
            # A background job may keep the terminal open after the shell has ended.
            ended, status = os.waitpid(shell, os.WNOHANG)
            if ended:
                return status


shell, terminal = pty.fork()
if shell == 0:
    # The command would inherit ignored signals: SIGHUP from `nohup`, SIGINT from a background job, SIGPIPE from Python.
    for number in signal.SIGHUP, signal.SIGINT, signal.SIGPIPE:
        signal.signal(number, signal.SIG_DFL)
    os.execvp("sh", ["sh", "-c", sys.argv[1]])
code = os.waitstatus_to_exitcode(forward(terminal, shell))
sys.exit(code if code >= 0 else 128 - code)
