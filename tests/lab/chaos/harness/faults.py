"""Fault injection. Each function returns once its fault has ended.

guarantees.md promises that faults within certain limits cause no false down reports. Single-fault
rounds stay within those limits, while mixed rounds may exceed them.
"""

import asyncio
import itertools
import random
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from signal import SIGKILL, SIGTERM, Signals

from chaos.history.entries import Alone, ClockSet, Fault, InMaintenance, Link, Process, Rotated
from chaos.harness.cluster import Cluster
from chaos.harness.host import Host
from chaos.harness.network import Impairment
from chaos.harness.offers import record_calls, record_offers

HOUR = 3600
MONTH = 30 * 24 * HOUR
# How long to wait for the effects of an instantaneous fault, in seconds.
AFTERMATH = 3
# Readers receive every message after a partition "shorter than 60 s". This leaves a second to
# change the firewall rules.
LONGEST_SINGLE_PARTITION = 59
# Enough for an election after the previous round's last disturbance of a candidate, in seconds.
ELECTION_TIME = 6
# How long the last survivor stays alone: until well over a minute after its peers are down.
ALONE_SECONDS = 90
# How long its new peers run without a network. Their first publish fails after 5 s.
OFFLINE_SECONDS = 6
ALONE_MESSAGE_PAUSE = 0.5
# No request fails if an agent "is back within 5 s". This leaves half a second to start it.
LONGEST_RESTART = 4.5
# How long to keep calling after a restart: until no agent can still offer the old instances.
CALLS_AFTER_RESTART = 4


@dataclass(frozen=True)
class Context:
    """The inputs for injecting one fault."""

    cluster: Cluster
    rng: random.Random
    is_single: bool
    # Whether this is the first round in which this fault is injected on its own.
    is_first: bool
    # The hosts that may be stopped or frozen. All faults of a round share this list.
    available: list[Host]
    # The agent processes that were running when the round began.
    initial_processes: list[Process]

    def take_hosts(self, count: int) -> list[Host]:
        """Reserves up to `count` hosts. The caller must put them back in `available`."""
        shuffled = self.rng.sample(self.cluster.hosts, len(self.cluster.hosts))
        taken = [host for host in shuffled if host in self.available][:count]
        for host in taken:
            self.available.remove(host)
        return taken

    def split_nodes(self) -> tuple[list[int], list[int]]:
        """Splits the nodes at random into a minority and a majority."""
        nodes = self.rng.sample(self.cluster.nodes, len(self.cluster.nodes))
        size = min(self.rng.choice([1, 1, 2, len(nodes) // 2]), len(nodes) - 1)
        return nodes[:size], nodes[size:]


async def kill(context: Context) -> None:
    """Kills agents with SIGKILL and restarts them."""
    count = 1 if context.is_single else context.rng.choice([1, 1, 2, 3])
    downtimes = [4, 6] if context.is_single else [0, 0, 1, 5, 20]
    restarts = []
    for host in context.take_hosts(count):
        restarts.append(_restart(context, host, SIGKILL, context.rng.choice(downtimes)))
    await asyncio.gather(*restarts)


async def terminate(context: Context) -> None:
    """Restarts agents gracefully, one after the other, or most of them at once."""
    if context.is_first or context.rng.random() < 0.3:
        hosts = context.take_hosts(max(1, len(context.cluster.hosts) - 2))
        downtime = context.rng.choice([0, 1, 4])
        await asyncio.gather(*(_restart(context, host, SIGTERM, downtime) for host in hosts))
        await asyncio.sleep(AFTERMATH)
        return
    for _ in range(context.rng.choice([1, 3, 5])):
        downtime = context.rng.choice([0, 0, 1, 4])
        for host in context.take_hosts(1):
            await _restart(context, host, SIGTERM, downtime)
        await asyncio.sleep(context.rng.choice([1, 2]))


async def restart_all(context: Context) -> None:
    """Stops all agents at once and starts them at different times."""
    how = context.rng.choice([SIGKILL, SIGTERM])
    restarts = []
    for host in context.take_hosts(len(context.cluster.hosts)):
        restarts.append(_restart(context, host, how, context.rng.uniform(1, 4)))
    await asyncio.gather(*restarts)


async def restart_all_but_one(context: Context) -> None:
    """Restarts the agents of all hosts but one at once: first gracefully, and then after a crash.
    The clients of the remaining agent keep calling a service.
    """
    cluster = context.cluster
    hosts = context.take_hosts(len(cluster.hosts) - 1)
    (caller,) = [host for host in cluster.hosts if host not in hosts]
    # The promise is about services that keep running.
    services = cluster.services[hosts[0].node - 1]
    await services.pause()

    async def restart(host: Host, how: Signals) -> None:
        downtime = LONGEST_RESTART if context.is_first else context.rng.uniform(0, LONGEST_RESTART)
        await asyncio.gather(host.stop(how), asyncio.sleep(downtime))
        await host.start()

    async def restart_twice() -> None:
        for how in (SIGTERM, SIGKILL):
            await asyncio.gather(*(restart(host, how) for host in hosts))
            await asyncio.sleep(CALLS_AFTER_RESTART)

    # Let the last restart of the program reach the caller.
    await asyncio.sleep(AFTERMATH)
    await record_calls(cluster, caller, hosts[0].node, during=restart_twice())
    services.resume()
    context.available.extend(hosts)


async def power_off(context: Context) -> None:
    """Powers a host off and boots it again. No packets reach its peers as it goes down."""
    downtime = 13 if context.is_single else context.rng.choice([1, 5, 20])
    for host in context.take_hosts(1):
        others = [node for node in context.cluster.nodes if node != host.node]
        links = _both_directions(itertools.product([host.node], others))
        async with context.cluster.network.impaired(Impairment(blocked=links)):
            await host.lose_power()
            await asyncio.sleep(downtime)
        await host.start()
        context.available.append(host)


async def lose_all_but_one(context: Context) -> None:
    """Leaves one agent alone, and records what it offers. The other hosts lose power, or their
    agents hang. These agents never return: the hosts boot again without their state.
    """
    cluster = context.cluster
    lost = context.take_hosts(len(cluster.hosts) - 1)
    (survivor,) = [host for host in cluster.hosts if host not in lost]
    for writer in cluster.writers:
        writer.message_pause = ALONE_MESSAGE_PAUSE
    hangs = context.rng.random() < 0.3
    if hangs:
        for host in lost:
            host.freeze()
        await _watch_survivor(cluster, survivor, lost[0])
    links = _both_directions(itertools.combinations(cluster.nodes, 2))
    async with cluster.network.impaired(Impairment(blocked=links)):
        await asyncio.gather(*(host.lose_power() for host in lost))
        if hangs:
            # This only ends the freeze in the history.
            for host in lost:
                host.thaw()
        else:
            await _watch_survivor(cluster, survivor, lost[0])
        await asyncio.gather(*(host.start() for host in lost))
        await asyncio.sleep(OFFLINE_SECONDS)
    context.available.extend(lost)


async def freeze(context: Context) -> None:
    """Suspends agents with SIGSTOP. The kernel still responds to network traffic."""
    if context.is_single:
        count = 1
        seconds = context.rng.uniform(1, 9)
    else:
        count = context.rng.choice([1, 1, 2])
        seconds = context.rng.choice([1, 4, 12, 25, 70])
    hosts = context.take_hosts(count)
    for host in hosts:
        host.freeze()
    await asyncio.sleep(seconds)
    for host in hosts:
        host.thaw()
    context.available.extend(hosts)


async def partition(context: Context) -> None:
    """Drops all packets between a minority and the other nodes."""
    minority, majority = context.split_nodes()
    if context.is_first:
        # Only a node that is entirely isolated exercises `publish_confirmation`.
        minority, majority = minority[:1], minority[1:] + majority
    if context.is_single:
        # Make the first partition long enough to exercise `partition_causes_missed`.
        seconds = context.rng.uniform(20 if context.is_first else 3, 70)
        # Cap the duration, so that many partitions end just before the limit of `catch_up`.
        seconds = min(seconds, LONGEST_SINGLE_PARTITION)
    else:
        seconds = context.rng.choice([3, 8, 20, 40, 75])
    links = _both_directions(itertools.product(minority, majority))
    await _impair(context, Impairment(blocked=links), seconds)


async def partition_oneway(context: Context) -> None:
    """Drops all packets from one side to the other, but none in the opposite direction."""
    sources, targets = context.rng.sample(context.split_nodes(), 2)
    links = [Link(source, target) for source in sources for target in targets]
    await _impair(context, Impairment(blocked=links), context.rng.choice([3, 8, 20, 40]))


async def partial(context: Context) -> None:
    """Creates a partition bridged by one node, or blocks traffic between random pairs of nodes."""
    if context.rng.random() < 0.5:
        minority, (_bridge, *majority) = context.split_nodes()
        pairs = list(itertools.product(minority, majority))
    else:
        all_pairs = itertools.combinations(context.cluster.nodes, 2)
        pairs = [pair for pair in all_pairs if context.rng.random() < 0.45]
    links = _both_directions(pairs)
    await _impair(context, Impairment(blocked=links), context.rng.choice([8, 20, 40]))


async def loss(context: Context) -> None:
    """Drops a percentage of all packets at random."""
    percent = 30 if context.is_single else context.rng.choice([10, 30, 50, 70])
    await _impair(context, Impairment(loss_percent=percent), context.rng.choice([15, 30]))


async def address(context: Context) -> None:
    """Changes a host's address while its agent is running. The change is not reverted."""
    await context.cluster.network.change_address(context.rng.choice(context.cluster.nodes))
    await asyncio.sleep(AFTERMATH)


async def clock(context: Context) -> None:
    """Steps a host's wall clock. The change is not reverted."""
    recorder = context.cluster.recorder
    host = context.rng.choice(context.cluster.hosts)
    offset = context.rng.choice([0, 0, -5, 90, -90, HOUR, -HOUR, MONTH, -MONTH])
    host.clock.set_offset(offset)
    recorder.add(ClockSet(recorder.now(), host.node, offset))
    await asyncio.sleep(AFTERMATH)


async def rotate(context: Context) -> None:
    """Runs `chisme keys rotate`.

    As guarantees.md requires, the command does not talk to an agent that has just started.
    """
    recorder = context.cluster.recorder
    shuffled = context.rng.sample(context.cluster.hosts, len(context.cluster.hosts))
    not_restarted = [host for host in shuffled if host.process in context.initial_processes]
    running = [host for host in not_restarted if host.ready.is_set()]
    if not running:
        return
    host = running[0]
    process = host.process
    began = recorder.now()
    result = await host.run_command("keys", "rotate", "--timeout=8s")
    recorder.add(Rotated(recorder.now(), began, process, result.returncode, result.stdout))
    await asyncio.sleep(AFTERMATH)


async def maintenance(context: Context) -> None:
    """Puts the host that runs the job of `chisme run --leader` into maintenance."""
    cluster = context.cluster
    if context.is_single:
        await asyncio.sleep(ELECTION_TIME)
    host = cluster.candidates.leader() or cluster.hosts[0]
    if host not in context.available:
        return
    context.available.remove(host)
    # Maintenance pauses `web` too, which its writer would take for a lost change.
    writer = cluster.writers[host.node - 1]
    await writer.pause()
    await host.set_maintenance(enable=True)
    since = cluster.recorder.now()
    await asyncio.sleep(context.rng.choice([4, 10]))
    cluster.recorder.add(InMaintenance(cluster.recorder.now(), host.node, since))
    await host.set_maintenance(enable=False)
    writer.resume()
    context.available.append(host)


@dataclass(frozen=True)
class Recipe:
    """How to inject a fault, and how often it is chosen in each kind of round."""

    inject: Callable[[Context], Awaitable[None]]
    single_weight: int
    mixed_weight: int


RECIPES = {
    Fault.KILL: Recipe(kill, single_weight=1, mixed_weight=3),
    Fault.TERMINATE: Recipe(terminate, single_weight=1, mixed_weight=3),
    Fault.RESTART_ALL: Recipe(restart_all, single_weight=0, mixed_weight=1),
    Fault.RESTART_ALL_BUT_ONE: Recipe(restart_all_but_one, single_weight=1, mixed_weight=0),
    Fault.POWER_OFF: Recipe(power_off, single_weight=1, mixed_weight=2),
    Fault.FREEZE: Recipe(freeze, single_weight=2, mixed_weight=2),
    Fault.PARTITION: Recipe(partition, single_weight=1, mixed_weight=3),
    Fault.PARTITION_ONEWAY: Recipe(partition_oneway, single_weight=0, mixed_weight=1),
    Fault.PARTIAL: Recipe(partial, single_weight=1, mixed_weight=1),
    Fault.LOSS: Recipe(loss, single_weight=1, mixed_weight=2),
    Fault.ADDRESS: Recipe(address, single_weight=1, mixed_weight=1),
    Fault.CLOCK: Recipe(clock, single_weight=1, mixed_weight=1),
    Fault.ROTATE: Recipe(rotate, single_weight=1, mixed_weight=1),
    Fault.MAINTENANCE: Recipe(maintenance, single_weight=1, mixed_weight=2),
    Fault.LOSE_ALL_BUT_ONE: Recipe(lose_all_but_one, single_weight=1, mixed_weight=0),
}


async def _watch_survivor(cluster: Cluster, survivor: Host, peer: Host) -> None:
    since = cluster.recorder.now()
    await record_offers(cluster, survivor, peer.node, ALONE_SECONDS)
    cluster.recorder.add(Alone(cluster.recorder.now(), survivor.node, since))


async def _restart(context: Context, host: Host, how: Signals, downtime: float) -> None:
    await host.stop(how)
    await asyncio.sleep(downtime)
    await host.start()
    context.available.append(host)


async def _impair(context: Context, impairment: Impairment, seconds: float) -> None:
    async with context.cluster.network.impaired(impairment):
        await asyncio.sleep(seconds)


def _both_directions(pairs: Iterable[tuple[int, int]]) -> list[Link]:
    links = []
    for one, other in pairs:
        links += [Link(one, other), Link(other, one)]
    return links
