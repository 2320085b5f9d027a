"""Injects outages into three BEAM nodes that run ChismeCluster, each in a network namespace.

`.ci/nightly recipes` runs this script. The checks rely only on the connections that the BEAM nodes
report, and never query an agent.
"""

import contextlib
import os
import signal
import subprocess
import time
from pathlib import Path

from testbed import sandbox
from testbed.agent import COOKIE
from testbed.network import create_lan
from testbed.process import Child

HERE = Path(__file__).resolve().parent
HOSTS = [1, 2, 3]
VARIABLES = os.environ | {
    "CHISME_COOKIE": COOKIE,
    "HOME": str(sandbox.WORK_DIR),
    "ELIXIR_ERL_OPTIONS": "+fnu",
}


def name(host):
    return f"app@10.0.0.{host}"


def start(lan, host):
    command = ["elixir", "--name", name(host), "--cookie", "test", HERE / "node.exs"]
    command += ["--connect", "10.0.0.1,10.0.0.2", "--runtime-dir", f"run-{host}"]
    with open(f"{host}.stdout.log", "w") as out:
        return Child(command, f"{host}.log", lan[host], VARIABLES, stdout=out)


def changes(host):
    lines = Path(f"{host}.stdout.log").read_text().splitlines()
    return [line.split() for line in lines if line.startswith(("nodeup ", "nodedown "))]


def connections(host):
    last_change = {peer: change for change, peer in changes(host)}
    return {peer for peer, change in last_change.items() if change == "nodeup"}


def is_mesh(hosts):
    return all(
        connections(host) == {name(peer) for peer in hosts if peer != host} for host in hosts
    )


def until(what, condition):
    """Waits for `condition`, and returns the elapsed seconds."""
    seconds = sandbox.wait_until(what, condition, timeout=60, interval=0.02)
    print(f"{what}: {seconds:.1f} s")
    return seconds


@contextlib.contextmanager
def undisturbed(what):
    before = [changes(host) for host in HOSTS]
    yield
    # Wait out the suspicion timeout, to catch a delayed disconnect.
    time.sleep(12)
    assert [changes(host) for host in HOSTS] == before, f"a connection was lost when {what}"
    print(f"no connection was lost when {what}")


def agent(host):
    return int(subprocess.check_output(["pgrep", "--full", f"agent --name {name(host)}"]))


def run_in_sandbox():
    lan = create_lan(HOSTS)
    nodes = {host: start(lan, host) for host in HOSTS}
    until("the nodes form a mesh", lambda: is_mesh(HOSTS))

    with undisturbed("a node was paused for 8 s"):
        lan[3].signal_all(signal.SIGSTOP)
        time.sleep(8)
        lan[3].signal_all(signal.SIGCONT)
    with undisturbed("one agent was killed, and another one has left"):
        os.kill(agent(2), signal.SIGKILL)
        os.kill(agent(3), signal.SIGTERM)

    lan[3].partition()
    until("both sides notice a partition", lambda: is_mesh([1, 2]) and is_mesh([3]))
    lan[3].heal()
    until("the partition heals", lambda: is_mesh(HOSTS))

    old_agent = agent(2)
    nodes[2].kill()
    until("the others drop a killed node", lambda: is_mesh([1, 3]))
    nodes[2] = start(lan, 2)
    until("the killed node is back", lambda: is_mesh(HOSTS))
    assert agent(2) != old_agent, "the agent has outlived its node"

    # Let the cluster recover from the previous fault before measuring the detection time.
    time.sleep(10)
    lan[3].power_off()
    seconds = until("the others drop a dead host", lambda: is_mesh([1, 2]))
    assert seconds <= 12, "the guarantees say that a dead host is reported down within 12 s"


def main():
    sandbox.run(run_in_sandbox)
