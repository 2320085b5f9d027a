#!/usr/bin/env python3
"""What hostile readers of `--http` and `--dns` do to an agent and to its other clients.

readers.py [AGENTS [SECONDS]], by default 300 agents on loopback and 8 s for each attack. CHISME names the binary.
Each agent offers one service. The first one is attacked, and also has 20 services with health checks and one with a lease.
Exits with 1 if a probe misses its second, another client gets no answer, a check fails or the lease expires.
FIGURES names a file to which the results are appended.
"""

import asyncio
import contextlib
import http.client
import json
import multiprocessing
import os
import pathlib
import resource
import socket
import subprocess
import sys
import tempfile
import threading
import time

AGENTS = int(sys.argv[1]) if len(sys.argv) > 1 else 300
SECONDS = float(sys.argv[2]) if len(sys.argv) > 2 else 8
CHISME = os.environ.get("CHISME", str(pathlib.Path(__file__).parents[2] / "target/release/chisme"))
NET = f"127.{80 + os.getpid() % 100}"
TARGET, ATTACKER, BYSTANDER = f"{NET}.0.1", f"{NET}.9.1", f"{NET}.9.2"
HTTP_PORT, DNS_PORT, CHECKED_PORT = 4780, 8600, 9000
CHECKS = 20
LIST = "/v1/health/service/billing"
SRV_QUERY = (
    b"\0\7\0\0\0\1\0\0\0\0\0\1\7billing\7service\6chisme\x08internal\0\0\x21\0\1"
    # EDNS, with room for 1,232 bytes.
    b"\0\0\x29\x04\xd0\0\0\0\0\0\0"
)


def start_agent(folder, number, config, *arguments):
    """Starts an agent that offers `billing`, and waits until it is ready."""
    home = pathlib.Path(folder, str(number))
    home.mkdir(mode=0o700)
    metadata = ", ".join(f'key{key} = "value"' for key in range(20))
    config += f'[[service]]\nname = "billing"\nport = 9000\nmetadata = {{ {metadata} }}\n'
    (home / "agent.toml").write_text(config)
    address = f"{NET}.{number // 250}.{number % 250 + 1}:4747"
    command = [CHISME, "agent", "--name", f"n{number}@measure.test", "--bind", address]
    command += ["--connect", f"{TARGET}:4747", "--config", home / "agent.toml", *arguments]
    environment = dict(os.environ, CHISME_COOKIE="for measurements only", CHISME_RUNTIME_DIR=home)
    with open(home / "log", "w") as log:
        agent = subprocess.Popen(command, env=environment, stderr=log)
    while " is listening on " not in (home / "log").read_text():
        assert agent.poll() is None, (home / "log").read_text()
        time.sleep(0.01)
    return agent


def serve_checks(server):
    """Is a healthy HTTP service."""
    while True:
        with server.accept()[0] as connection:
            connection.recv(4096)
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


def renew_lease():
    """Is a healthy service with a lease of 2 s."""
    while True:
        client = http.client.HTTPConnection(TARGET, HTTP_PORT, 5, (BYSTANDER, 0))
        with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(client):
            client.request("PUT", "/v1/services/leased", '{"port": 80, "ttl": "2s"}')
            client.getresponse()
        time.sleep(0.5)


def faults(log):
    """Returns how often a check has failed or a lease has expired."""
    text = log.read_text()
    return text.count(" failed its health check: ") + text.count(" has expired")


def figure(name, value):
    if "FIGURES" in os.environ:
        with open(os.environ["FIGURES"], "a") as figures:
            print(f"{name} = {value}", file=figures)


def get(path, source, timeout):
    """Returns the response and its body, or None if the request fails."""
    client = http.client.HTTPConnection(TARGET, HTTP_PORT, timeout, (source, 0))
    try:
        client.request("GET", path)
        response = client.getresponse()
        return (response, response.read()) if response.status == 200 else None
    except (OSError, http.client.HTTPException):
        return None
    finally:
        client.close()


async def send(port, request):
    reader, writer = await asyncio.open_connection(TARGET, port, local_addr=(ATTACKER, 0), limit=4096)
    writer.write(request)
    return reader, writer


def http_request(path):
    return f"GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode()


async def read_all(path):
    reader, writer = await send(HTTP_PORT, http_request(path))
    while await reader.read(1 << 16):
        pass
    writer.close()


async def read_nothing(path):
    _, writer = await send(HTTP_PORT, http_request(path))
    await asyncio.sleep(5)
    writer.close()


async def send_half(path):
    request = f"PUT {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n{{"
    reader, writer = await send(HTTP_PORT, request.encode())
    await reader.read()
    writer.close()


async def ask_by_tcp(_):
    reader, writer = await send(DNS_PORT, (len(SRV_QUERY).to_bytes(2, "big") + SRV_QUERY) * 200)
    while await reader.read(1 << 16):
        writer.write(len(SRV_QUERY).to_bytes(2, "big") + SRV_QUERY)
    writer.close()


def attack(client, path, connections):
    """Runs so many clients again and again, until the process is ended."""

    async def repeat():
        while True:
            try:
                await client(path)
            except OSError:
                await asyncio.sleep(0.05)

    async def all_clients():
        await asyncio.gather(*(repeat() for _ in range(connections)))

    asyncio.run(all_clients())


def time_requests(path, source, timeout, times):
    """Adds the seconds of each request to `times`, and infinity for one that fails."""
    end = time.monotonic() + SECONDS
    while time.monotonic() < end:
        started = time.monotonic()
        response = get(path, source, timeout)
        times.append(time.monotonic() - started if response else float("inf"))
        time.sleep(0.2)


def measure(title, agent, log, *arguments):
    """Prints what others see during one attack. Returns whether all is well."""
    failures = faults(log)
    attacker = multiprocessing.Process(target=attack, args=arguments)
    attacker.start()
    time.sleep(1)
    probes, lists = [], []
    # The probe comes from the attacker's own address, as on a host with a faulty local client.
    prober = threading.Thread(target=time_requests, args=("/v1/health", ATTACKER, 1, probes))
    prober.start()
    time_requests(LIST, BYSTANDER, 5, lists)
    prober.join()
    attacker.kill()
    attacker.join()
    time.sleep(2)
    failures = faults(log) - failures
    missed = sum(seconds > 1 for seconds in probes)
    status = pathlib.Path(f"/proc/{agent.pid}/status").read_text()
    peak = int(status.split("VmHWM:")[1].split()[0]) / 1000
    print(
        f"{title}: {missed} of {len(probes)} probes missed their second (slowest {max(probes):.3f} s); "
        f"slowest list of another client {max(lists):.3f} s; {failures} failed checks or leases; peak memory {peak:.0f} MB",
        flush=True,
    )
    figure(f"{title}: missed probes", missed)
    figure(f"{title}: failed checks or leases", failures)
    return missed == 0 and failures == 0 and max(lists) != float("inf")


def amplification():
    """Prints how many bytes the victim of 10,000 forged queries a second gets for each byte."""
    victim = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    victim.bind((ATTACKER, 0))
    victim.connect((TARGET, DNS_PORT))
    victim.settimeout(5)
    sent = received = 0
    started = time.monotonic()
    for batch in range(300):
        for _ in range(100):
            sent += victim.send(SRV_QUERY)
        for _ in range(100):
            received += len(victim.recv(2048))
        time.sleep(max(0, started + (batch + 1) / 100 - time.monotonic()))
    print(f"30,000 forged DNS queries in {time.monotonic() - started:.1f} s: {received / sent:.1f} times the bytes")
    figure("forged DNS queries: amplification", f"{received / sent:.0f}")


def run(folder, agents):
    server = socket.create_server((TARGET, CHECKED_PORT), backlog=128)
    service = multiprocessing.Process(target=serve_checks, args=(server,), daemon=True)
    service.start()
    check = f'check = {{ target = "http://{TARGET}:{CHECKED_PORT}/" }}'
    config = "".join(f'[[service]]\nname = "checked{n}"\nport = 80\n{check}\n' for n in range(CHECKS))
    listeners = ["--http", f"{TARGET}:{HTTP_PORT}", "--dns", f"{TARGET}:{DNS_PORT}", "--http-write", "true"]
    agents.append(start_agent(folder, 0, config, *listeners))
    for number in range(1, AGENTS):
        agents.append(start_agent(folder, number, ""))
    end = time.monotonic() + 120
    while len(json.loads(get(LIST, BYSTANDER, 30)[1])) < AGENTS:
        assert time.monotonic() < end, "the cluster does not form"
        time.sleep(0.5)
    multiprocessing.Process(target=renew_lease, daemon=True).start()
    index = get(LIST, BYSTANDER, 30)[0].getheader("x-consul-index")

    attacks = [
        ("60 lists with 1,300 tags", read_all, "/v1/catalog/services?" + "tag=a&" * 1300, 60),
        ("60 lists with 32 tags", read_all, "/v1/catalog/services?" + "tag=key9=value&" * 32, 60),
        ("60 long lists", read_all, LIST, 60),
        ("60 connections for SRV records", ask_by_tcp, None, 60),
        ("60 unread lists", read_nothing, LIST, 60),
        ("1,000 blocking queries", read_all, f"{LIST}?index={index}", 1000),
        ("2,000 unread lists", read_nothing, LIST, 2000),
        ("2,000 half requests", send_half, "/v1/tags", 2000),
        ("200 clients of /v1/health", read_all, "/v1/health", 200),
    ]
    log = pathlib.Path(folder, "0", "log")
    results = [measure(title, agents[0], log, *arguments) for title, *arguments in attacks]
    amplification()
    return all(results)


def main():
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    agents = []
    with tempfile.TemporaryDirectory() as folder:
        try:
            return 0 if run(folder, agents) else 1
        finally:
            for agent in agents:
                agent.kill()
                agent.wait()


if __name__ == "__main__":
    sys.exit(main())
