"""Runs the book's tutorials in one shell, in the current directory, as a reader would.

Usage: tutorial.py PAGE...

- A line `$ COMMAND` in a `console` block is run, and must succeed.
- If output follows it, the command is retried until it prints those lines. `...` matches any text,
  and the values in `SAMPLES` match their counterparts on this machine.
- A `rust` block whose first line is `// PATH` is written to that file.
"""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path

# Shell setup that runs before the tutorial. The 120 s deadline only guards against hangs.
PRELUDE = r"""
set -e
trap 'echo "FAILED: $BASH_COMMAND" >&2; tail -n 20 ./*.log >&2' ERR
expect() {
    local command=$1 output pattern missing end=$((SECONDS + 120))
    shift
    while :; do
        output=$(eval "$command" 2>&1 || true)
        missing=
        for pattern in "$@"; do grep -Eq -- "$pattern" <<<"$output" || missing=$pattern; done
        [ -n "$missing" ] || return 0
        [ $SECONDS -lt $end ] || { printf '%s\nprinted\n%s\nbut not %s\n' "$command" "$output" "$missing" >&2; return 1; }
        sleep 0.2
    done
}
"""


# Values in the pages' output that differ between machines and runs, and what may replace them.
SAMPLES = {r"web-410\d": "web-[0-9]+", r"@laptop": "@[^ ]+", r"192\\\.168\\\.1\\\.20": "[^ ]+"}


def pattern(line):
    """Returns an extended regex that matches an output line, with any spacing between words."""
    words = [".*" if word == "..." else re.sub(r"([][(){}.*+?^$|\\])", r"\\\1", word) for word in line.split()]
    regex = "^" + " +".join(words) + " *$"
    for sample, anything in SAMPLES.items():
        regex = re.sub(sample, anything, regex)
    return regex


def statements(page):
    for language, block in re.findall(r"^```(\w+).*?\n(.*?)^```", Path(page).read_text(), re.S | re.M):
        if language == "rust" and block.startswith("// "):
            yield f"printf %s {shlex.quote(block)} >{block.split()[1]}"
        if language != "console":
            continue
        for step in ("\n" + block).split("\n$ ")[1:]:
            command, *output = step.strip().split("\n")
            if output:
                yield shlex.join(["expect", command, *map(pattern, output)])
            else:
                # Use `eval` because `set -e` alone would ignore a failure on the left of `&&`.
                yield command if command.endswith("&") else shlex.join(["eval", command])


def main():
    script = [statement for page in sys.argv[1:] for statement in statements(page)]
    # A test that times out kills this script. That closes the pipe, and the watchdog ends the shell.
    watched, _held_open = os.pipe()
    watchdog = f"( (read -r -u {watched}; kill -KILL 0) & )"
    commands = "\n".join([watchdog, PRELUDE, *script])
    shell = subprocess.Popen(["bash", "-c", commands], start_new_session=True, pass_fds=[watched])
    try:
        status = shell.wait()
    finally:
        # Kill any background commands that a failed tutorial has left running.
        with contextlib.suppress(OSError):
            os.killpg(shell.pid, signal.SIGKILL)
    print(f"{len(script)} steps, exit status {status}")
    sys.exit(status)


main()
