"""A benchmark of an agent's HTTP and DNS servers under hostile clients."""

import asyncio
import contextlib
import http.client
import json
import math
import multiprocessing
import resource
import socket
import threading
import time

from testbed.agent import Agent
from testbed.sandbox import wait_until
from bench.results import Results
from bench.systems import CHISME, loopback_address

TARGET, ATTACKER, BYSTANDER = loopback_address(1), "127.200.0.1", "127.200.0.2"
HTTP_PORT, DNS_PORT, CHECKED_PORT = 4780, 8600, 9000
CHECKS = 20
REQUEST_TIMEOUT = 5
LIST = "/v1/health/service/billing"
SRV_QUERY = (
    b"\0\7\0\0\0\1\0\0\0\0\0\1\7billing\7service\6chisme\x08internal\0\0\x21\0\1"
    # An EDNS record that allows responses of up to 1,232 bytes.
    b"\0\0\x29\x04\xd0\0\0\0\0\0\0"
)


def readers(nodes, seconds):
    """Measures how hostile clients affect an agent and its other clients.

    Every agent has one service. The attacked agent also has 20 services with health checks, and
    one with a lease. Each attack lasts SECONDS. The benchmark fails if a health probe or another
    client gets no response, a health check fails, or the lease expires.
    """
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    multiprocessing.set_start_method("fork")
    agent = start_cluster(nodes)
    multiprocessing.Process(target=renew_lease).start()
    index = get(LIST, BYSTANDER, 30)[0].getheader("x-consul-index")

    attacks = [
        ("60 lists with 1,300 tags", read_all, "/v1/catalog/services?" + "tag=a&" * 1300, 60),
        ("60 lists with 32 tags", read_all, "/v1/catalog/services?" + "tag=key9=value&" * 32, 60),
        ("60 long lists", read_all, LIST, 60),
        ("60 connections for SRV records", query_over_tcp, None, 60),
        ("60 unread lists", read_nothing, LIST, 60),
        ("1,000 blocking queries", read_all, f"{LIST}?index={index}", 1000),
        ("2,000 unread lists", read_nothing, LIST, 2000),
        ("2,000 half requests", send_half, "/v1/tags", 2000),
        ("200 clients of /v1/health", read_all, "/v1/health", 200),
    ]
    results = Results()
    slowest_probes = []
    for title, *arguments in attacks:
        attacker = multiprocessing.Process(target=attack, args=arguments)
        slowest_probes.append(measure(results, title, agent, attacker, seconds))
    results.figures["slowest probe"] = f"{max(slowest_probes):.3f} s"
    results.figures["forged DNS queries: amplification"] = f"{amplification():.0f}"
    return results


def start_cluster(nodes):
    """Starts the agents and the health-checked service, and returns the agent to attack."""
    server = socket.create_server((TARGET, CHECKED_PORT), backlog=128)
    multiprocessing.Process(target=serve_checks, args=[server]).start()
    check = f'check = {{ target = "http://{TARGET}:{CHECKED_PORT}/" }}'
    services = [f'[[service]]\nname = "checked{n}"\nport = 80\n{check}\n' for n in range(CHECKS)]
    listeners = [f"--http={TARGET}:{HTTP_PORT}", f"--dns={TARGET}:{DNS_PORT}", "--http-write=true"]
    agent = start_agent(1, "".join(services), *listeners)
    for number in range(2, nodes + 1):
        start_agent(number, "")
    wait_until(
        "the agent lists all instances",
        lambda: len(json.loads(get(LIST, BYSTANDER, 30)[1])) == nodes,
        timeout=120,
        interval=0.5,
    )
    return agent


def start_agent(number, config, *flags):
    """Starts an agent with the service `billing` added to `config`."""
    agent = Agent(CHISME, f"n{number}@measure.test")
    metadata = ", ".join(f'key{key} = "value"' for key in range(20))
    config += f'[[service]]\nname = "billing"\nport = 9000\nmetadata = {{ {metadata} }}\n'
    config_file = agent.folder / "agent.toml"
    config_file.write_text(config)
    addresses = [f"--bind={loopback_address(number)}:4747", f"--connect={TARGET}:4747"]
    agent.start(*addresses, f"--config={config_file}", *flags)
    agent.wait_until_listening()
    return agent


def serve_checks(server):
    """Responds to every health check with 200."""
    while True:
        with server.accept()[0] as connection:
            connection.recv(4096)
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


def renew_lease():
    """Keeps a service registered by renewing its 2 s lease."""
    while True:
        client = http.client.HTTPConnection(TARGET, HTTP_PORT, 5, (BYSTANDER, 0))
        with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(client):
            client.request("PUT", "/v1/services/leased", '{"port": 80, "ttl": "2s"}')
            client.getresponse()
        time.sleep(0.5)


def count_failures(log):
    """Counts the failed health checks and expired leases in an agent's log."""
    text = log.read_text()
    return text.count(" is failing: ") + text.count(" has expired")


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
    reader, writer = await asyncio.open_connection(
        TARGET, port, local_addr=(ATTACKER, 0), limit=4096
    )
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


async def query_over_tcp(_):
    reader, writer = await send(DNS_PORT, (len(SRV_QUERY).to_bytes(2, "big") + SRV_QUERY) * 200)
    while await reader.read(1 << 16):
        writer.write(len(SRV_QUERY).to_bytes(2, "big") + SRV_QUERY)
    writer.close()


def attack(client, path, connections):
    """Runs `connections` concurrent loops that each call `client` until the process is killed."""

    async def repeat():
        while True:
            try:
                await client(path)
            except OSError:
                await asyncio.sleep(0.05)

    async def all_clients():
        await asyncio.gather(*(repeat() for _ in range(connections)))

    asyncio.run(all_clients())


def time_requests(path, source, seconds, times):
    """Polls `path` and appends each request's duration to `times`, or infinity if it fails."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        started = time.monotonic()
        response = get(path, source, REQUEST_TIMEOUT)
        times.append(time.monotonic() - started if response else math.inf)
        time.sleep(0.2)


def measure(results, title, agent, attacker, seconds):
    """Runs one attack, adds its effect on other clients to `results`, and returns the duration of
    the slowest health probe.
    """
    earlier_failures = count_failures(agent.log)
    attacker.start()
    time.sleep(1)
    probes, lists = [], []
    # Send the health probes from the attacker's address, as if a faulty client were running on the
    # same host.
    prober = threading.Thread(target=time_requests, args=["/v1/health", ATTACKER, seconds, probes])
    prober.start()
    time_requests(LIST, BYSTANDER, seconds, lists)
    prober.join()
    attacker.kill()
    attacker.join()
    time.sleep(2)

    failures = count_failures(agent.log) - earlier_failures
    print(
        f"{title}: slowest probe {max(probes):.3f} s, slowest list {max(lists):.3f} s, "
        f"peak memory {agent.process.peak_resident_kib() / 1000:.0f} MB"
    )
    results.figures[f"{title}: failed checks or leases"] = failures
    if failures or math.inf in probes + lists:
        results.missed.append(f"{title}: the attack disrupted other clients")
    return max(probes)


def amplification():
    """Sends 10,000 forged queries a second and returns the ratio of response to query bytes."""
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
    return received / sent
