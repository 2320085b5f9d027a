#!/usr/bin/env python3
"""The DNS answers of an agent: how fast they are, how many, what they cost, and how soon they notice an end.

dns.py [KILLS], by default 10. Three agents on loopback. CHISME names the binary.
"""

import os
import pathlib
import socket
import statistics
import subprocess
import sys
import tempfile
import time

KILLS = int(sys.argv[1]) if len(sys.argv) > 1 else 10
CHISME = os.environ.get("CHISME", str(pathlib.Path(__file__).parents[2] / "target/release/chisme"))
NET = f"127.78.{os.getpid() % 250}"
LATENCIES = 5_000
ANSWERS = 50_000
OUTSTANDING = 32
ECHO = """
import socket, sys
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind((sys.argv[1], 8601))
print("ready", flush=True)
while True:
    server.sendto(*server.recvfrom(512))
"""


def environment(folder, number):
    """Returns the environment of an agent and of the commands that ask it."""
    return dict(os.environ, CHISME_COOKIE="for measurements only", CHISME_RUNTIME_DIR=f"{folder}/{number}")


def agent(folder, number, *more):
    """Starts an agent, and waits until it is ready."""
    pathlib.Path(folder, str(number)).mkdir(mode=0o700, exist_ok=True)
    arguments = [CHISME, "agent", "--name", f"n{number}@measure.test", "--bind", f"{NET}.{number}:4747"]
    arguments += ["--log", "error", "--events", "json", *more]
    process = subprocess.Popen(arguments, env=environment(folder, number), stdout=subprocess.PIPE)
    assert b'"ready"' in process.stdout.readline()
    return process


def register(folder, number, *more):
    """Offers the service `billing` at an agent."""
    command = [CHISME, "services", "register", "billing", "--port", "9000", *more]
    subprocess.run(command, env=environment(folder, number), check=True, stdout=subprocess.DEVNULL)


def question():
    """Returns a question for the addresses of `billing`."""
    labels = [bytes([len(label)]) + label for label in b"billing.service.chisme.internal".split(b".")]
    return bytes(5) + b"\1" + bytes(6) + b"".join(labels) + b"\0\0\1\0\1"


def instances(client):
    """Returns how many addresses the answer has."""
    client.send(QUESTION)
    return client.recv(512)[7]


def until(client, count):
    """Waits until there are so many addresses. Returns the seconds that it took."""
    started = time.monotonic()
    while instances(client) != count:
        assert time.monotonic() < started + 20, f"{count} instances are expected"
    return time.monotonic() - started


def cpu(process):
    """Returns the seconds for which all threads of a process have run."""
    threads = pathlib.Path(f"/proc/{process.pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def resident(process):
    """Returns the memory of a process in MB."""
    status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
    return int(status.split("VmRSS:")[1].split()[0]) / 1024


def report(what, figure, target):
    """Prints one line."""
    print(f"{what:58} {figure:>16}   target {target}", flush=True)


QUESTION = question()
agents = {}
with tempfile.TemporaryDirectory() as folder:
    try:
        # Alternately, because the memory of equal processes differs a little.
        for number in range(1, 11):
            dns = ["--dns", f"{NET}.{number}:8600"] if number % 2 else []
            agents[number] = agent(folder, number, "--connect", "none", *dns)
        plain = statistics.median(resident(agents[number]) for number in range(2, 11, 2))
        with_dns = statistics.median(resident(agents[number]) for number in range(1, 11, 2))
        for number in range(2, 11):
            agents.pop(number).kill()
        report("idle agent with --dns, and without", f"{with_dns:.2f}, {plain:.2f} MB", "0.3 MB more")

        client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        client.settimeout(5)
        client.connect((f"{NET}.1", 8600))
        for number in (2, 3):
            agents[number] = agent(folder, number, "--connect", f"{NET}.1:4747")
            register(folder, number)
        until(client, 2)

        # A process that does nothing but answer shows what the machine takes. They are asked in turn.
        agents["echo"] = subprocess.Popen([sys.executable, "-c", ECHO, f"{NET}.1"], stdout=subprocess.PIPE)
        agents["echo"].stdout.readline()
        echo = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        echo.settimeout(5)
        echo.connect((f"{NET}.1", 8601))
        times = {client: [], echo: []}
        for _ in range(LATENCIES):
            for server, of_server in times.items():
                started = time.monotonic()
                instances(server)
                of_server.append((time.monotonic() - started) * 1e3)
        agents.pop("echo").kill()
        for server, what in [(client, "an answer"), (echo, "the same from an echo server")]:
            of_server = sorted(times[server])
            half, most = of_server[LATENCIES // 2], of_server[LATENCIES * 99 // 100]
            report(f"{what}, median and 99th percentile", f"{half:.2f}, {most:.2f} ms", "1 ms")

        before = cpu(agents[1])
        for _ in range(OUTSTANDING):
            client.send(QUESTION)
        for _ in range(ANSWERS):
            client.recv(512)
            client.send(QUESTION)
        for _ in range(OUTSTANDING):
            client.recv(512)
        report("answers per second of CPU", f"{ANSWERS / (cpu(agents[1]) - before):,.0f}", "10,000")

        times = []
        for _ in range(KILLS):
            # The others open lifelines to an agent soon after its start.
            time.sleep(1)
            agents[3].kill()
            times.append(until(client, 1))
            agents[3].wait()
            # It registers the service again.
            agents[3] = agent(folder, 3, "--connect", f"{NET}.1:4747")
            until(client, 2)
        report(f"agent killed: out of the answers, median and slowest of {KILLS}", f"{statistics.median(times):.3f}, {max(times):.3f} s", "0.1 s")

        sign = pathlib.Path(folder, "sign")
        sign.touch()
        register(folder, 2, "--check", f"exec:test -e {sign}")
        sign.unlink()
        check_seconds = until(client, 1)
        report("check fails: out of the answers", f"{check_seconds:.3f} s", "2.5 s")

        command = ["curl", "--silent", "--fail", "--unix-socket", str(next(pathlib.Path(folder, "1").glob("*.sock")))]
        command += ["--request", "PUT", "--data", '{"port": 9000, "ttl": "1500ms"}', "http://localhost/v1/services/billing"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        until(client, 2)
        lease_seconds = until(client, 1)
        report("lease of 1.5 s is not renewed: out of the answers", f"{lease_seconds:.3f} s", "2 s")
        if statistics.median(times) > 0.1 or check_seconds > 2.5 or lease_seconds > 2:
            sys.exit("target missed: an instance has stayed in the answers for too long")
    finally:
        for process in agents.values():
            process.kill()
            process.wait()
