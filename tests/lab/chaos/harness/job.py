"""The program of `chisme run --leader`. Its worker, a child process in another session, works
until it is killed, and appends the time to the given file in the format of `leader.rs`.
"""

import os
import signal
import sys
import time

signal.signal(signal.SIGTERM, signal.SIG_IGN)
if os.fork() != 0:
    os.wait()
    sys.exit("the worker has ended")
os.setsid()
with open(sys.argv[1], "a", buffering=1) as log:
    log.write("no\n")
    while True:
        now = time.monotonic()
        log.write(f"yes {now:.6f} {now:.6f}\n")
        time.sleep(0.025)
