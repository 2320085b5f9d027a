"""A benchmark of the CPU time that an agent spends on Consul queries and their watchers."""

import http.client
import itertools
import json
import statistics
import threading
import time

from testbed.agent import Agent
from testbed.sandbox import wait_until
from bench.results import Results
from bench.systems import CHISME, loopback_address

TARGET, HTTP_PORT = loopback_address(1), 4780
PEERS = 5
WEB = "/v1/health/service/web?passing"
CRITICAL = "/v1/health/state/critical"


def queries(rounds):
    """Measures an agent's CPU time for one change or query, as the median of ROUNDS.

    Five peers have 2,100 instances, of which 1,000 belong to the service `web`.
    """
    agent = start_agent(1, "", f"--http={TARGET}:{HTTP_PORT}", "--http-write=true")
    names = ["web"] * 200 + [f"other{number}" for number in range(220)]
    services = [f'[[service]]\nname = "{name}"\nid = "{n}"\nport = 80\n' for n, name in enumerate(names)]
    for number in range(2, PEERS + 2):
        start_agent(number, "".join(services))
    wait_until("the agent lists all instances", lambda: len(json.loads(call(WEB)[1])) == 1000, timeout=60)
    changes = (str(number) for number in itertools.count())

    def change_web():
        call("/v1/agent/service/register", {"Name": "web", "Port": 80, "Tags": [next(changes)]})

    def heartbeat():
        call(f"/v1/agent/check/pass/service:local0?note={next(changes)}", {})

    costs = {}
    costs["same_query"] = cost(agent, rounds, lambda: call(WEB))
    costs["critical"] = cost(agent, rounds, lambda: call(CRITICAL))
    costs["critical.changed"] = cost(agent, rounds, lambda: call(CRITICAL), prepare=change_web)
    watch(WEB)
    costs["change.1"] = cost(agent, rounds, change_web)
    for _ in range(19):
        watch(WEB)
    costs["change.20"] = cost(agent, rounds, change_web)
    for first, end in [(0, 10), (10, 300)]:
        add_watched_services(f"local{number}" for number in range(first, end))
        costs[f"heartbeat.{end}"] = cost(agent, rounds, heartbeat)

    results = Results({f"queries {name}": f"{value * 1000:.1f} ms" for name, value in costs.items()})
    # One watcher's cost is that of computing the answer once.
    for name, limit in [
        ("change.20", 4 * costs["change.1"]),
        ("same_query", costs["change.1"] / 10),
        ("critical.changed", costs["change.1"] / 10),
        ("heartbeat.300", 2 * costs["heartbeat.10"]),
    ]:
        if costs[name] > limit:
            results.missed.append(f"{name} takes at most {limit * 1000:.1f} ms")
    return results


def start_agent(number, config, *flags):
    agent = Agent(CHISME, f"n{number}@measure.test")
    config_file = agent.folder / "agent.toml"
    config_file.write_text(config)
    addresses = [f"--bind={loopback_address(number)}:4747", f"--connect={TARGET}:4747"]
    agent.start(*addresses, f"--config={config_file}", *flags)
    agent.wait_until_listening()
    return agent


def call(path, body=None):
    """Sends a GET request, or a PUT if there is a body. Returns the index and the response."""
    connection = http.client.HTTPConnection(TARGET, HTTP_PORT)
    if body is None:
        connection.request("GET", path)
    else:
        connection.request("PUT", path, json.dumps(body))
    response = connection.getresponse()
    text = response.read()
    connection.close()
    assert response.status == 200, text
    return response.headers["x-consul-index"], text


def watch(path):
    """Follows `path` with blocking queries, as a proxy does."""

    def follow(index):
        while True:
            index, _ = call(f"{path}&index={index}")

    threading.Thread(target=follow, args=[call(path)[0]], daemon=True).start()


def add_watched_services(names):
    for name in names:
        check = {"TTL": "30m", "Status": "passing"}
        call("/v1/agent/service/register", {"Name": name, "Port": 80, "Check": check})
        watch(f"/v1/health/service/{name}?passing")


def cost(agent, rounds, action, prepare=lambda: None):
    """Returns the median CPU seconds that the agent needs for `action` and what follows from it."""
    costs = []
    for _ in range(rounds):
        prepare()
        settle(agent)
        before = agent.process.cpu_seconds()
        action()
        settle(agent)
        costs.append(agent.process.cpu_seconds() - before)
    return statistics.median(costs)


def settle(agent):
    """Waits until the agent has been idle for longer than it debounces changes."""

    def is_idle():
        before = agent.process.cpu_seconds()
        time.sleep(0.25)
        return agent.process.cpu_seconds() - before < 0.001

    wait_until("the agent is idle", is_idle, timeout=60, interval=0)
