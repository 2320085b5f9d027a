"""A benchmark of the agent's DNS server."""

import statistics
import subprocess
import sys
import time
from pathlib import Path

from testbed.agent import Agent
from testbed.dns import connect, count_records, encode_query
from testbed.process import Child
from testbed.sandbox import wait_until
from bench.results import Results, percentile, show_seconds
from bench.systems import CHISME, loopback_address

SERVER = loopback_address(1)
JOIN = f"--connect={SERVER}:4747"
QUERY = encode_query("billing.service.chisme.internal")
REGISTER = ["services", "register", "billing", "--port=9000"]
LATENCY_QUERIES = 5_000
THROUGHPUT_QUERIES = 50_000
QUERIES_IN_FLIGHT = 32
ECHO_SERVER = """
import socket, sys
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind((sys.argv[1], 8601))
print("ready", flush=True)
while True:
    server.sendto(*server.recvfrom(512))
"""


def dns(kills):
    """Measures the DNS server's cost and speed, and how soon it drops a failed instance."""
    results = Results(measure_memory())
    server = start_agent(1, "--connect=none", f"--dns={SERVER}:8600")
    checked = start_agent(2, JOIN)
    victim = start_agent(3, JOIN)
    checked.run(*REGISTER)
    victim.run(*REGISTER)
    client = connect(SERVER, 8600, timeout=5)
    wait_for_instances(client, 2)
    results.figures |= measure_latency(client)
    results.figures |= measure_throughput(client, server)

    times = []
    for _ in range(kills):
        # Give the other agents time to open lifelines to the victim.
        time.sleep(1)
        victim.process.kill()
        times.append(wait_for_instances(client, 1))
        victim.process.wait()
        # The restarted agent restores its service from the runtime directory.
        victim = start_agent(3, JOIN)
        wait_for_instances(client, 2)
    results.figures["dns removal kill.max"] = show_seconds(max(times))

    results.figures["dns removal kill.p50"] = show_seconds(statistics.median(times))
    results.figures["dns removal failed_check"] = show_seconds(time_failed_check(client, checked))
    results.figures["dns removal expired_lease"] = show_seconds(time_expired_lease(client, server))
    return results


def start_agent(number, *flags):
    agent = Agent(CHISME, f"n{number}@measure.test")
    agent.start(f"--bind={loopback_address(number)}:4747", "--log=error", *flags)
    agent.wait_until_listening()
    return agent


def wait_for_instances(client, count):
    """Queries continuously until there are `count` instances, and returns the elapsed seconds."""
    what = f"DNS returns {count} instances"
    return wait_until(what, lambda: count_records(client, QUERY) == count, timeout=20, interval=0)


def measure_memory():
    """Compares idle agents with and without `--dns`. Uses medians because RSS varies by run."""
    figures = {}
    for label, flags in [("enabled", [f"--dns={SERVER}:8600"]), ("disabled", [])]:
        samples = []
        for _ in range(5):
            process = start_agent(4, "--connect=none", *flags).process
            time.sleep(0.1)
            samples.append(process.resident_kib() / 1024)
            process.kill()
            process.wait()
        figures[f"dns memory.{label}"] = f"{statistics.median(samples):.2f} MiB"
    return figures


def measure_latency(client):
    """Times DNS queries, interleaved with requests to an echo server as a baseline."""
    echo = Child([sys.executable, "-c", ECHO_SERVER, SERVER], "echo.log", stdout=subprocess.PIPE)
    echo.stdout.readline()
    clients = {"dns": client, "echo": connect(SERVER, 8601, timeout=5)}
    times = {label: [] for label in clients}
    for _ in range(LATENCY_QUERIES):
        for label, udp in clients.items():
            started = time.monotonic()
            count_records(udp, QUERY)
            times[label].append((time.monotonic() - started) * 1000)
    figures = {}
    for label, samples in times.items():
        for percent in (50, 99):
            figures[f"{label} latency.p{percent}"] = f"{percentile(samples, percent):.2f} ms"
    return figures


def measure_throughput(client, server):
    before = server.process.cpu_seconds()
    for _ in range(QUERIES_IN_FLIGHT):
        client.send(QUERY)
    for _ in range(THROUGHPUT_QUERIES):
        client.recv(512)
        client.send(QUERY)
    for _ in range(QUERIES_IN_FLIGHT):
        client.recv(512)
    cpu = server.process.cpu_seconds() - before
    return {"dns queries_per_cpu_second": f"{THROUGHPUT_QUERIES / cpu:,.0f}"}


def time_failed_check(client, agent):
    healthy = Path("healthy").absolute()
    healthy.touch()
    agent.run(*REGISTER, f"--check=exec:test -e {healthy}")
    healthy.unlink()
    return wait_for_instances(client, 1)


def time_expired_lease(client, agent):
    command = ["curl", "--silent", "--fail", "--unix-socket", *agent.runtime_dir.glob("*.sock")]
    command += ["--request", "PUT", "--data", '{"port": 9000, "ttl": "1500ms"}']
    subprocess.check_output([*command, "http://localhost/v1/services/billing"])
    wait_for_instances(client, 2)
    return wait_for_instances(client, 1)
