"""Counts failed requests through proxies during outages. See README.md.

CHISME is the path of the agent binary.
"""

import collections
import contextlib
import json
import os
import secrets
import statistics
import sys
import threading
import time
import urllib.request
from pathlib import Path
from signal import SIGKILL, SIGTERM

import consul

from testbed import sandbox
from testbed.agent import Agent
from testbed.network import LOCAL, create_lan
from testbed.process import Child
from testbed.sandbox import wait_until

HERE = Path(__file__).resolve().parent
GUIDE = (HERE / "../../../crates/chisme-book/src/how-to/proxies.md").read_text()
CHISME = Path(os.environ["CHISME"]).resolve()
# This script and the proxies run on host 1. Host 5 has the Consul server.
BACKENDS = [2, 3, 4]
PROXY_PORTS = {"traefik": 8001, "haproxy": 8002, "traefik-consul": 8003, "haproxy-consul": 8004}
REQUESTS_PER_SECOND = 25
# How long proxies take to apply a change: HAProxy resolves once a second, and Traefik reloads at
# most every two seconds.
PROXY_DELAY = 2.5
TOKEN = secrets.token_hex(32)
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def get(url):
    """Returns the body, or None if the request fails or takes more than 2 s."""
    try:
        with OPENER.open(
            urllib.request.Request(url, headers={"Host": "localhost"}), timeout=2
        ) as response:
            return response.read()
    except OSError:
        return None


def recipe(first_line):
    return GUIDE[GUIDE.index(first_line) :].split("```")[0]


def start_agent(agent):
    seeds = ["--connect=10.0.0.2", "--connect=10.0.0.3"]
    http = ["--http=0.0.0.0:4780", "--http-write=true", "--http-token-file=tokens"]
    agent.start(*seeds, *http, "--dns=127.0.0.1:8600")


def passing_backends(port):
    rows = json.loads(get(f"http://127.0.0.1:{port}/v1/health/service/billing?passing") or "[]")
    return {row["Node"]["Address"] for row in rows}


TAGS = ["traefik.enable=true", "traefik.http.routers.billing.rule=PathPrefix(`/`)"]


def start_backend(agent):
    tags = [f"--tag={tag}" for tag in TAGS]
    backend = agent.spawn(
        "run", "--service=billing:9002", *tags, "--", sys.executable, HERE / "backend.py"
    )
    address = agent.host.address
    wait_until(f"the backend on {address} passes", lambda: address in passing_backends(4780))
    return backend


def start_consul(hosts):
    for host in [5, 1, *BACKENDS]:
        config = {
            "node_name": f"h{host}",
            "bind_addr": f"10.0.0.{host}",
            "data_dir": f"consul-{host}",
            "retry_join": ["10.0.0.5"],
        }
        config |= {"ports": {"dns": 8601}, "disable_update_check": True, "retry_interval": "1s"}
        if host == 5:
            config |= {"server": True, "bootstrap": True}
        if host in BACKENDS:
            config["service"] = {
                "name": "billing",
                "port": 9002,
                "tags": TAGS,
                "check": {"tcp": "127.0.0.1:9002", "interval": "1s"},
            }
        Path(f"consul-{host}.json").write_text(json.dumps(config))
        command = ["consul", "agent", f"-config-file=consul-{host}.json"]
        Child(command, f"consul-{host}.log", hosts[host])


def start_proxies():
    for name, api in [("traefik", "4780"), ("traefik-consul", "8500")]:
        settings = "global: {checkNewVersion: false}\n"
        settings += f"entryPoints: {{web: {{address: ':{PROXY_PORTS[name]}'}}}}\n"
        Path(f"{name}.yml").write_text(settings + recipe("providers:\n").replace("4780", api))
        Child(["traefik", f"--configFile={name}.yml"], f"{name}.log")
    for name, dns, domain in [
        ("haproxy", "8600", "chisme.internal"),
        ("haproxy-consul", "8601", "consul"),
    ]:
        defaults = (
            "defaults\n mode http\n timeout connect 1s\n timeout client 5s\n timeout server 5s\n"
        )
        config = (
            recipe("resolvers chisme\n").replace("8600", dns).replace("chisme.internal", domain)
        )
        Path(f"{name}.cfg").write_text(
            defaults + config.replace(":80\n", f":{PROXY_PORTS[name]}\n")
        )
        Child(["haproxy", "-db", "-f", f"{name}.cfg"], f"{name}.log")
    for name, port in PROXY_PORTS.items():
        wait_until(f"{name} has a route", lambda: get(f"http://127.0.0.1:{port}/") is not None)


def start_prometheus():
    rules = {
        "groups": [
            {"name": "hosts", "rules": [{"alert": "InstanceDown", "expr": "up == 0", "for": "10s"}]}
        ]
    }
    Path("rules.yml").write_text(json.dumps(rules))
    jobs = [
        {
            "job_name": "http_sd",
            "http_sd_configs": [
                {"url": "http://127.0.0.1:4780/v1/prometheus/billing", "refresh_interval": "1s"}
            ],
        },
        {
            "job_name": "consul_sd",
            "consul_sd_configs": [
                {"server": "127.0.0.1:4780", "services": ["billing"], "refresh_interval": "1s"}
            ],
        },
    ]
    intervals = {"scrape_interval": "2s", "evaluation_interval": "2s"}
    Path("prometheus.yml").write_text(
        json.dumps({"global": intervals, "rule_files": ["rules.yml"], "scrape_configs": jobs})
    )
    Child(["prometheus", "--config.file=prometheus.yml"], "prometheus.log")


def firing_alerts():
    alerts = json.loads(get("http://127.0.0.1:9090/api/v1/alerts"))["data"]["alerts"]
    return sorted(
        (alert["labels"]["job"], alert["labels"]["instance"])
        for alert in alerts
        if alert["state"] == "firing"
    )


@contextlib.contextmanager
def load(outage):
    """Sends requests at a fixed rate, regardless of response times.

    Yields a counter of failures per proxy, which is filled in when the block exits.
    """
    failed, requests, done = [], [], threading.Event()

    def request(proxy):
        if get(f"http://127.0.0.1:{PROXY_PORTS[proxy]}/") is None:
            failed.append(proxy)

    def send():
        due = time.monotonic()
        while not done.wait(due - time.monotonic()):
            due += 1 / REQUESTS_PER_SECOND
            for proxy in PROXY_PORTS:
                requests.append(threading.Thread(target=request, args=[proxy]))
                requests[-1].start()

    sender = threading.Thread(target=send, daemon=True)
    sender.start()
    counts = collections.Counter()
    yield counts
    done.set()
    sender.join()
    for thread in requests:
        thread.join()
    counts.update(failed)
    figures = ", ".join(f"{proxy} {counts[proxy]}" for proxy in PROXY_PORTS)
    print(f"{outage}: failed of {len(requests) // len(PROXY_PORTS)} requests: {figures}")


def until_all_backends_are_back():
    for port in [4780, 8500]:
        wait_until("all backends are back", lambda: len(passing_backends(port)) == len(BACKENDS))
    time.sleep(2 * PROXY_DELAY)


def use_consul_client():
    writer, reader = consul.Consul("10.0.0.2", 4780, token=TOKEN), consul.Consul("127.0.0.1", 4780)
    with contextlib.suppress(consul.ACLPermissionDenied):
        consul.Consul("10.0.0.2", 4780).agent.service.register("mail")
        sys.exit("a client without a token has registered a service")
    writer.agent.service.register(
        "mail", service_id="mail-1", port=25, tags=["blue"], check=consul.Check.ttl("1m")
    )
    writer.agent.check.ttl_pass("service:mail-1")
    wait_until(
        "the client finds its service",
        lambda: reader.health.service("mail", passing=True, tag="blue")[1],
    )
    writer.agent.service.deregister("mail-1")
    wait_until("the service is gone", lambda: not reader.health.service("mail")[1])
    print("a Consul client with a token has registered, found and deregistered a service")


def run_in_sandbox():
    Path("tokens").touch(mode=0o600)
    Path("tokens").write_text(TOKEN)
    hosts = {1: LOCAL} | create_lan([*BACKENDS, 5])
    LOCAL.ip("address add 10.0.0.1/24 dev lan")
    agents = {host: Agent(CHISME, f"n{host}@h{host}.test", hosts[host]) for host in [1, *BACKENDS]}
    for agent in agents.values():
        start_agent(agent)
    wait_until(
        "all agents are ready",
        lambda: all(get(f"http://10.0.0.{host}:4780/ready") is not None for host in agents),
    )
    backends = {host: start_backend(agents[host]) for host in BACKENDS}
    start_consul(hosts)
    wait_until("Consul has all backends", lambda: len(passing_backends(8500)) == len(BACKENDS))
    start_proxies()
    start_prometheus()
    use_consul_client()

    with load("rolling restart (Consul is not told)") as rolling:
        for host in BACKENDS:
            backends[host].terminate()
            backends[host].wait()
            backends[host] = start_backend(agents[host])
        time.sleep(8)
    with load("the agent of the proxies restarts") as restart:
        for signal in [SIGTERM, SIGKILL]:
            agents[1].process.send_signal(signal)
            agents[1].process.wait()
            time.sleep(3)
            start_agent(agents[1])
            time.sleep(8)
    with load("the agent of the proxies is cut off for 30 s") as cut_off:
        LOCAL.set_rules(["th dport 4747 drop", "th sport 4747 drop"])
        time.sleep(30)
        LOCAL.set_rules([])
        time.sleep(20)
    hosts[3].set_rules(["ip saddr 10.0.0.1 drop"])
    wait_until("the agent drops the backend", lambda: "10.0.0.3" not in passing_backends(4780))
    time.sleep(PROXY_DELAY)
    with load("a backend is known to be unreachable") as unreachable:
        time.sleep(20)
    hosts[3].set_rules([])
    until_all_backends_are_back()
    deaths = []
    for host in [*BACKENDS, *BACKENDS]:
        with load(f"host {host} is partitioned") as partitioned:
            hosts[host].partition()
            time.sleep(12)
        deaths.append(partitioned)
        hosts[host].heal()
        until_all_backends_are_back()
    with load("a host is powered off") as crash:
        hosts[4].power_off()
        time.sleep(40)
    alerts = firing_alerts()
    print("firing alerts:", alerts)

    assert alerts == [("consul_sd", "10.0.0.4:9002"), ("http_sd", "10.0.0.4:9002")], (
        "the alert must name the crashed host"
    )
    for proxy in ["traefik", "haproxy"]:
        assert rolling[proxy] + restart[proxy] + cut_off[proxy] == 0, (
            f"requests failed through {proxy}"
        )
        assert unreachable[proxy] == 0, f"{proxy} has used an unreachable backend"
        # Use the median, because each count depends on when the dead host's next probe was due.
        median = statistics.median(counts[proxy] for counts in [*deaths, crash])
        print(f"a host dies: {proxy} loses {median} requests (median)")
        assert median <= 20, f"too many requests failed through {proxy}"
        assert crash[proxy] < crash[f"{proxy}-consul"], (
            f"Consul lost no more requests through {proxy}"
        )


def main():
    sandbox.run(run_in_sandbox)
