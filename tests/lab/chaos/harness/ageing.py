"""Gives the cluster a history of short-lived members, as months on Kubernetes would."""

import asyncio
import shutil
from signal import SIGKILL, SIGTERM

from chaos.harness.api import node_name
from chaos.harness.checkpoint import warm_up
from chaos.harness.cluster import Cluster
from chaos.harness.host import SEEDS
from chaos.harness.network import namespace
from chaos.harness.options import Options
from testbed.agent import Agent

# The node numbers of the short-lived members. The killed ones fill the agents' tombstone tables.
PODS = range(1000, 1330)
WAVE_SIZE = 15
LEAVES_PER_WAVE = 3
POLL_SECONDS = 0.1
START_PAUSE_SECONDS = 0.01


async def age(cluster: Cluster, options: Options) -> None:
    """Starts and stops waves of agents on a further host."""
    node = cluster.nodes.stop
    await cluster.network.create(range(node, node + 1))
    variables = {"CHISME_COOKIE": cluster.hosts[0].cookie()}
    for first in PODS[::WAVE_SIZE]:
        wave = []
        for number in range(first, first + WAVE_SIZE):
            name = node_name(number)
            pod = Agent(options.programs.chisme, name, namespace(node), options.folder, variables)
            pod.start(f"--bind=0.0.0.0:{10_000 + number}", f"--connect={SEEDS[0]}")
            wave.append(pod)
            # Starting a process blocks the event loop, on which the readers timestamp their events.
            await asyncio.sleep(START_PAUSE_SECONDS)
        await _wait_until_joined(wave, len(cluster.nodes) + WAVE_SIZE)
        for index, pod in enumerate(wave):
            pod.process.send_signal(SIGTERM if index < LEAVES_PER_WAVE else SIGKILL)
        for pod in wave:
            await pod.process.exited()
            shutil.rmtree(pod.folder)
    await warm_up(cluster)
    # Key rotation waits for down members. Forgotten members are still remembered and redialled.
    for host in cluster.hosts:
        (await host.run_command("forget", "--down-for=0s")).check_returncode()
    # Rotation also waits for a minute after a leave.
    await asyncio.sleep(60)


async def _wait_until_joined(wave: list[Agent], members: int) -> None:
    for pod in wave:
        while pod.events.members_up() < members:
            pod.process.expect_running()
            await asyncio.sleep(POLL_SECONDS)
