#!/usr/bin/env python3
"""Strangers send datagrams to a member, at a fixed rate: is it suspected?

strangers.py [RATE [SECONDS]], by default 100,000 datagrams per second for 20 s. Three agents on loopback, first plain,
then encrypted. The strangers know the id of the key, which each datagram shows, but not the key. So the member has to
check the tag of each datagram.
"""

import hashlib
import hmac
import json
import os
import pathlib
import signal
import socket
import subprocess
import sys
import tempfile
import time

COOKIE = "5a" * 32
RATE = int(sys.argv[1]) if len(sys.argv) > 1 else 100_000
SECONDS = int(sys.argv[2]) if len(sys.argv) > 2 else 20
CHISME = os.environ.get("CHISME", str(pathlib.Path(__file__).parents[2] / "target/release/chisme"))


def key_id(info):
    """Returns the id of a key as protocol.md derives it, for the cluster `default`."""
    secret = hmac.new(bytes(32), bytes.fromhex(COOKIE), hashlib.sha256).digest()
    first = hmac.new(secret, info + b"default\x01", hashlib.sha256).digest()
    return hmac.new(secret, first + info + b"default\x02", hashlib.sha256).digest()[:4]


def agent(number, encrypt, folder):
    """Starts an agent. Its events go to a file."""
    arguments = [CHISME, "agent", "--name", f"n{number}@measure.test", "--bind", f"127.77.0.{number}:4747"]
    arguments += ["--connect", "127.77.0.1:4747", "--encrypt", encrypt, "--events", "json", "--log", "error"]
    runtime = pathlib.Path(folder, str(number))
    runtime.mkdir(mode=0o700)
    environment = dict(os.environ, CHISME_COOKIE=COOKIE, CHISME_RUNTIME_DIR=str(runtime))
    with open(f"{folder}/{number}.events", "w") as events:
        return subprocess.Popen(arguments, env=environment, stdout=events)


def events(folder):
    """Returns the events of all agents."""
    return [json.loads(line) for path in pathlib.Path(folder).glob("*.events") for line in path.open()]


def flood(key):
    """Sends datagrams with a wrong tag. Returns how many per second."""
    datagram = b"\x01\x06" + key + os.urandom(90)
    strangers = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    strangers.connect(("127.77.0.1", 4747))
    started, sent = time.monotonic(), 0
    while (elapsed := time.monotonic() - started) < SECONDS:
        for _ in range(min(1000, int(elapsed * RATE) - sent)):
            strangers.send(datagram)
            sent += 1
    return sent / SECONDS


for encrypt, info in [("false", b"chisme datagram key v1 "), ("true", b"chisme encryption key v1 ")]:
    with tempfile.TemporaryDirectory() as folder:
        agents = [agent(number, encrypt, folder) for number in (1, 2, 3)]
        try:
            end = time.monotonic() + 20
            while sum(event["event"] == "up" for event in events(folder)) < 6:
                assert time.monotonic() < end, "the agents do not find each other"
                time.sleep(0.1)
            rate = flood(key_id(info))
            time.sleep(5)
            count = {kind: sum(e["event"] == kind for e in events(folder)) for kind in ("suspect", "down")}
        finally:
            for process in agents:
                process.send_signal(signal.SIGKILL)
                process.wait()
    kind = "encrypted" if encrypt == "true" else "plain"
    print(f"{kind:10} {rate:9,.0f} datagrams/s: {count['suspect']} suspicions, {count['down']} members held down; target 0 and 0")
