"""Runs a shell command on a pseudo-terminal and exits with its status.

Usage: terminal.py COMMAND

Forwards stdin to the terminal, and the terminal's output to stdout. Used instead of `script`, whose
options differ between systems.
"""

import os
import pty
import select
import signal
import sys


def read(descriptor):
    try:
        return os.read(descriptor, 4096)
    except OSError:  # Linux reports a closed terminal as an error instead of EOF.
        return b""


def forward(terminal, shell):
    """Forwards input and output until the shell exits, and returns its wait status."""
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
            # Poll for the shell's exit because a background job may keep the terminal open.
            ended, status = os.waitpid(shell, os.WNOHANG)
            if ended:
                return status


shell, terminal = pty.fork()
if shell == 0:
    # Restore the default action for signals that may have been set to be ignored: `nohup` ignores
    # SIGHUP, background jobs ignore SIGINT, and Python ignores SIGPIPE.
    for number in signal.SIGHUP, signal.SIGINT, signal.SIGPIPE:
        signal.signal(number, signal.SIG_DFL)
    os.execvp("sh", ["sh", "-c", sys.argv[1]])
code = os.waitstatus_to_exitcode(forward(terminal, shell))
sys.exit(code if code >= 0 else 128 - code)
