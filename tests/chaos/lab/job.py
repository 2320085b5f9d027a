"""The program of `chisme run --leader`. It works until it is killed, and appends the time to the
given file in the format of `leader.rs`.
"""

import signal
import sys
import time

signal.signal(signal.SIGTERM, signal.SIG_IGN)
with open(sys.argv[1], "a", buffering=1) as log:
    log.write("no\n")
    while True:
        now = time.monotonic()
        log.write(f"yes {now:.6f} {now:.6f}\n")
        time.sleep(0.025)
