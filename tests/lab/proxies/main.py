"""Counts failed requests through proxies during outages. See README.md.

CHISME is the path of the agent binary. The comparison with Consul is appended to the file FIGURES.
"""

import contextlib
import json
import os
import secrets
import shlex
import statistics
import sys
import threading
import time
import urllib.request
from dataclasses import dataclass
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
PROXIES = ["traefik", "haproxy", "nginx", "old-nginx", "traefik-consul", "haproxy-consul"]
PROXY_PORTS = {proxy: port for port, proxy in enumerate(PROXIES, start=8001)}
REQUESTS_PER_SECOND = 25
# How long proxies take to apply a change: HAProxy resolves once a second, and Traefik reloads at
# most every two seconds.
PROXY_DELAY = 2.5
# The recipes try another backend after this many seconds. A client waits for all of Traefik's tries.
CONNECT_TIMEOUT = 1
CLIENT_TIMEOUT = 11
# No request fails if an agent "is back within 5 s". This leaves half a second to start it.
LONGEST_RESTART = 4.5
TOKEN = secrets.token_hex(32)
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def get(url, timeout=2):
    """Returns the body, or None if the request fails or takes more than `timeout` seconds."""
    request = urllib.request.Request(url, headers={"Host": "billing.example.com"})
    try:
        with OPENER.open(request, timeout=timeout) as response:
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


def has_lossy_member():
    members = json.loads(get("http://127.0.0.1:4780/v1/members"))
    return any("loss_percent" in member for member in members)


RUN_COMMAND = shlex.split(recipe("chisme run --service billing").replace("\\\n", ""))
TAGS = [word for word in RUN_COMMAND if word.startswith("traefik.")]


def start_backend(agent):
    """Starts the guide's command, and waits as a rolling deployment does."""
    arguments = RUN_COMMAND[1 : RUN_COMMAND.index("--")]
    backend = agent.spawn(*arguments, "--", sys.executable, HERE / "backend.py")
    agent.run("wait", "--service=billing", "--local")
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
    """Starts each proxy with its recipe. Only the ports differ from the guide's text."""
    for name, api in [("traefik", "4780"), ("traefik-consul", "8500")]:
        config = recipe("entryPoints:\n").replace(":80", f":{PROXY_PORTS[name]}")
        config = "global: {checkNewVersion: false}\n" + config.replace("4780", api)
        Path(f"{name}.yml").write_text(config)
        Child(["traefik", f"--configFile={name}.yml"], f"{name}.log")
    for name, dns, domain in [
        ("haproxy", "8600", "chisme.internal"),
        ("haproxy-consul", "8601", "consul"),
    ]:
        config = recipe("defaults\n").replace(":80\n", f":{PROXY_PORTS[name]}\n")
        config = config.replace("8600", dns).replace("chisme.internal", domain)
        Path(f"{name}.cfg").write_text(config)
        Child(["haproxy", "-db", "-f", f"{name}.cfg"], f"{name}.log")
    start_nginx("nginx", recipe("upstream billing {\n"))
    start_nginx("old-nginx", recipe("server {\n    listen 80;\n    resolver"))
    for name, port in PROXY_PORTS.items():
        wait_until(f"{name} has a route", lambda: get(f"http://127.0.0.1:{port}/") is not None)


def start_nginx(name, http_block):
    folder = Path.cwd()
    lines = ["user root root;", "daemon off;", f"pid {folder}/{name}.pid;", "error_log stderr;"]
    lines += ["events {}", "http {", "access_log off;"]
    for module in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]:
        lines.append(f"{module}_temp_path {folder}/{name}-temp;")
    lines += [http_block.replace("listen 80;", f"listen {PROXY_PORTS[name]};"), "}"]
    config = folder / f"{name}.conf"
    config.write_text("\n".join(lines))
    Child(["nginx", "-e", "stderr", "-c", config], f"{name}.log")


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


@dataclass(frozen=True)
class Request:
    proxy: str
    # When the request was sent, on the monotonic clock.
    sent: float
    seconds: float
    has_failed: bool


@dataclass
class Load:
    """The requests that were sent during one outage."""

    requests: list[Request]

    def failed(self, proxy, sent_after=0.0):
        own = [one for one in self.requests if one.proxy == proxy and one.sent > sent_after]
        return sum(one.has_failed for one in own)

    def affected(self, proxy, sent_after=0.0):
        """Counts the requests that have failed, or have waited for a connection timeout."""
        own = [one for one in self.requests if one.proxy == proxy and one.sent > sent_after]
        return sum(one.has_failed or one.seconds >= CONNECT_TIMEOUT for one in own)


@contextlib.contextmanager
def load(outage):
    """Sends requests at a fixed rate, regardless of response times. Yields a `Load`, which is
    complete when the block exits.
    """
    result, threads, done = Load([]), [], threading.Event()

    def request(proxy):
        sent = time.monotonic()
        has_failed = get(f"http://127.0.0.1:{PROXY_PORTS[proxy]}/", CLIENT_TIMEOUT) is None
        result.requests.append(Request(proxy, sent, time.monotonic() - sent, has_failed))

    def send():
        due = time.monotonic()
        while not done.wait(due - time.monotonic()):
            due += 1 / REQUESTS_PER_SECOND
            for proxy in PROXY_PORTS:
                threads.append(threading.Thread(target=request, args=[proxy]))
                threads[-1].start()

    sender = threading.Thread(target=send, daemon=True)
    sender.start()
    yield result
    done.set()
    sender.join()
    for thread in threads:
        thread.join()
    figures = [f"{proxy} {result.failed(proxy)} ({result.affected(proxy)})" for proxy in PROXY_PORTS]
    total = len(threads) // len(PROXY_PORTS)
    print(f"{outage}: failed (or delayed) of {total} requests: {', '.join(figures)}")


def restart_agents(agents):
    """Restarts the agents at once, first gracefully and then after a crash."""
    for signal in [SIGTERM, SIGKILL]:
        for agent in agents:
            agent.process.send_signal(signal)
        time.sleep(LONGEST_RESTART)
        for agent in agents:
            agent.process.wait()
            start_agent(agent)
        time.sleep(8)


def until_all_backends_are_back():
    for port in [4780, 8500]:
        wait_until("all backends are back", lambda: len(passing_backends(port)) == len(BACKENDS))
    time.sleep(2 * PROXY_DELAY)


def withdraw_all_backends():
    """Checks that the proxies drop a service's last instance, and recover when instances return."""

    def set_maintenance(is_enabled):
        for host in BACKENDS:
            consul.Consul(f"10.0.0.{host}", 4780, token=TOKEN).agent.maintenance(is_enabled)

    def answering():
        ours = [proxy for proxy in PROXIES if not proxy.endswith("-consul")]
        return [get(f"http://127.0.0.1:{PROXY_PORTS[proxy]}/") is not None for proxy in ours]

    set_maintenance("true")
    wait_until("no proxy uses a backend in maintenance", lambda: not any(answering()))
    set_maintenance("false")
    wait_until("all proxies use the backends again", lambda: all(answering()))
    until_all_backends_are_back()
    print("the proxies have dropped the last backend, and have recovered")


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
    until_all_backends_are_back()

    withdraw_all_backends()
    with load("rolling deployment (Consul is not told)") as rolling:
        for host in BACKENDS:
            backends[host].terminate()
            backends[host].wait()
            backends[host] = start_backend(agents[host])
        time.sleep(8)
    with load("the agents of all backends restart") as backend_restart:
        restart_agents([agents[host] for host in BACKENDS])
    with load("the agent of the proxies restarts") as own_restart:
        restart_agents([agents[1]])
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
    with load("a backend loses 70 % of its packets for a minute") as lossy:
        loss_began = time.monotonic()
        hosts[3].set_rules(["iifname != lo numgen random mod 100 < 70 drop"])
        wait_until("the agent finds the host lossy", has_lossy_member)
        loss_found = time.monotonic()
        time.sleep(max(60 - (loss_found - loss_began), 0))
    print(f"the lossy host was found after {loss_found - loss_began:.1f} s")
    hosts[3].set_rules([])
    until_all_backends_are_back()
    # The load during each death, and the moment from which the host was unreachable.
    deaths = []
    for host in [*BACKENDS, *BACKENDS]:
        with load(f"host {host} is partitioned") as partitioned:
            hosts[host].partition()
            deaths.append((partitioned, time.monotonic()))
            time.sleep(12)
        hosts[host].heal()
        until_all_backends_are_back()
    with load("a host is powered off") as crash:
        hosts[4].power_off()
        deaths.append((crash, time.monotonic()))
        time.sleep(40)
    alerts = firing_alerts()
    print("firing alerts:", alerts)

    assert alerts == [("consul_sd", "10.0.0.4:9002"), ("http_sd", "10.0.0.4:9002")], (
        "the alert must name the crashed host"
    )
    for proxy in ["traefik", "haproxy", "nginx", "old-nginx"]:
        for outage in [rolling, backend_restart, cut_off]:
            assert outage.failed(proxy) == 0, f"requests failed through {proxy}"
        # The guide states this limit of the old recipe.
        if proxy != "old-nginx":
            assert own_restart.failed(proxy) == 0, f"{proxy} has lost its backends with its agent"
        assert unreachable.affected(proxy) == 0, f"{proxy} has used an unreachable backend"
        late = lossy.affected(proxy, sent_after=loss_found + PROXY_DELAY)
        assert late == 0, f"{proxy} has used a lossy backend"
        # The backends close each connection after one request, so a later request needs a new one.
        lost = sum(death.failed(proxy, sent_after=moment) for death, moment in deaths)
        assert lost == 0, f"{proxy} has lost {lost} requests that were sent after a host died"
        median = statistics.median(death.affected(proxy) for death, _ in deaths)
        print(f"a host dies: {proxy} delays {median} requests (median)")
    with open(os.environ.get("FIGURES", os.devnull), "a") as figures:
        for proxy in ["traefik", "haproxy"]:
            saved = crash.affected(f"{proxy}-consul") - crash.affected(proxy)
            print(f"{proxy} fewer delays than with Consul = {saved}", file=figures)
            saved = lossy.affected(f"{proxy}-consul") - lossy.affected(proxy)
            print(f"{proxy} fewer delays under loss than with Consul = {saved}", file=figures)


def main():
    sandbox.run(run_in_sandbox)
