"""Benchmarks of one real agent in a large cluster, which the `crowd` example simulates."""

import http.client
import math
import time
from subprocess import PIPE
from threading import Thread

from testbed import dns
from testbed.agent import Agent
from testbed.network import LOCAL
from testbed.process import Child
from testbed.sandbox import wait_until
from bench.resources import rates
from bench.results import Results, show_seconds
from bench.systems import CHISME, CROWD

AGENT_ADDRESS = "192.0.2.1"
HTTP_PORT = 8500
DNS_PORT = 8600
BLOCKING_QUERIES = 20
DNS_QUERIES_PER_SECOND = 1000
DNS_BATCH = 10


class Crowd:
    """The simulated members. Their process exits if the machine cannot run them in real time."""

    def __init__(self, nodes, *arguments):
        self._nodes = nodes
        LOCAL.ip("route add local 10.0.0.0/16 dev lo", f"address add {AGENT_ADDRESS}/32 dev lo")
        command = [CROWD, str(nodes), *map(str, arguments)]
        self.process = Child(command, "crowd.log", stdin=PIPE, stdout=PIPE)
        assert "ready" in self.process.stdout.readline(), "the crowd failed to start"

    def add_agent(self, *flags):
        """Starts a real agent and waits until it sees all members."""
        agent = Agent(CHISME, "n1@measure.test")
        # Use port 4748 because the crowd binds port 4747 on all addresses.
        agent.start(f"--bind={AGENT_ADDRESS}:4748", "--connect=10.0.0.1:4747", "--log=warn", *flags)

        def has_joined():
            self.process.expect_running()
            return agent.events.members_up() > self._nodes

        wait_until("the agent sees all members", has_joined, timeout=120)
        return agent

    def start_changes(self):
        print(file=self.process.stdin, flush=True)


def crowd(nodes, seconds):
    """Measures one agent among simulated members, at rest and while members leave and rejoin."""
    # Make fewer changes in a larger crowd so that the simulation keeps up with real time.
    change_interval = math.ceil(nodes / 500)
    members = Crowd(nodes, change_interval)
    LOCAL.set_rules([f"ip saddr {AGENT_ADDRESS} counter"], hook="output")
    started = time.monotonic()
    agent = members.add_agent()
    figures = {
        "agent join": show_seconds(time.monotonic() - started),
        "agent churn.every": f"{change_interval} s",
    }
    # Let the traffic caused by the join die down.
    time.sleep(30)
    for phase in ("rest", "churn"):
        if phase == "churn":
            members.start_changes()
        sent, cpu = rates([LOCAL.counted_bytes, agent.process.cpu_seconds], seconds)
        members.process.expect_running()
        figures[f"agent {phase}.sent"] = f"{sent:.0f} B/s"
        figures[f"agent {phase}.cpu"] = f"{cpu * 1000:.2f} ms/s"
        figures[f"agent {phase}.memory"] = f"{agent.process.resident_kib() / 1024:.1f} MiB"
    return Results(figures)


def catalog(nodes, names, seconds):
    """Measures one agent that serves a large, changing service catalog.

    Each simulated member has ten services, out of NAMES service names. The load is ten changes a
    second, 20 blocking queries, and 1,000 DNS queries a second.
    """
    members = Crowd(nodes, 0.1, names)
    agent = members.add_agent(f"--http=127.0.0.1:{HTTP_PORT}", f"--dns=127.0.0.1:{DNS_PORT}")
    # Wait while the agent tests each new member's address.
    time.sleep(10)
    members.start_changes()
    delays = []
    Thread(target=time_changes, args=[members.process.stdout, delays]).start()
    for index in range(BLOCKING_QUERIES):
        Thread(target=watch_service, args=[f"s{index % names}"]).start()

    before = agent.process.cpu_seconds()
    answered = send_dns_queries(names, seconds)
    figures = {
        "cpu": f"{(agent.process.cpu_seconds() - before) / seconds * 100:.0f} %",
        "resident": f"{agent.process.resident_kib() / 1024:.1f} MiB",
        "private": f"{agent.process.private_kib() / 1024:.1f} MiB",
        "dns_rate": f"{answered / seconds:.0f} /s",
        "change_rate": f"{len(delays) / seconds:.1f} /s",
        "change_in_dns.max": f"{max(delays):.3f} s",
    }
    return Results({f"catalog {names} {name}": value for name, value in figures.items()})


def time_changes(changes, delays):
    """Appends to `delays` how long each change takes to appear in DNS.

    `changes` yields a TAG.SERVICE line whenever the crowd has sent a new tag to the agent.
    """
    client = dns.connect("127.0.0.1", DNS_PORT, timeout=10)
    for line in changes:
        name = f"{line.strip()}.service.chisme.internal"
        query = dns.encode_query(name)
        delay = wait_until(
            f"{name} resolves", lambda: dns.count_records(client, query), timeout=10, interval=0.002
        )
        delays.append(delay)
    raise RuntimeError("the crowd has exited")


def watch_service(service):
    """Follows a service with blocking queries, as a proxy does."""
    connection = http.client.HTTPConnection("127.0.0.1", HTTP_PORT)
    index = ""
    while True:
        connection.request("GET", f"/v1/health/service/{service}?passing&index={index}")
        response = connection.getresponse()
        body = response.read()
        assert response.status == 200, body
        index = response.headers["x-consul-index"]


def send_dns_queries(names, seconds):
    """Sends DNS queries at a steady rate and returns how many were answered."""
    client = dns.connect("127.0.0.1", DNS_PORT, timeout=10)
    queries = [dns.encode_query(f"s{index}.service.chisme.internal") for index in range(names)]
    started = time.monotonic()
    answered = 0
    while time.monotonic() < started + seconds:
        for index in range(answered, answered + DNS_BATCH):
            client.send(queries[index % names])
        for _ in range(DNS_BATCH):
            assert dns.answer_count(client.recv(4096)), "a DNS response has no records"
        answered += DNS_BATCH
        time.sleep(max(0, started + answered / DNS_QUERIES_PER_SECOND - time.monotonic()))
    return answered
