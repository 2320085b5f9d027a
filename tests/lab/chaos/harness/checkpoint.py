"""The end of a round: waits for the agents to converge and records what they report."""

import asyncio
import os
from collections import Counter
from collections.abc import Callable
from signal import SIGKILL, SIGTERM

from chaos.history.deliveries import deliveries
from chaos.history.entries import Checkpoint, Healed, Repairing, Stopped
from chaos.history.index import NEVER, History
from chaos.history.state import AgentState, ClusterState, Keys, Member
from chaos.harness.api import RequestFailed, checksum, node_number, parse_record, parse_statuses
from chaos.harness.cluster import Cluster
from chaos.harness.host import AGENT_PORT, DNS_PORT, Host
from testbed import dns

# The promised recovery times, in seconds. The agents must converge within CONVERGENCE_TIMEOUT, and
# the remaining messages must then arrive within DELIVERY_TIMEOUT.
CONVERGENCE_TIMEOUT = 60
DELIVERY_TIMEOUT = 25
# How long to keep waiting for a message whose reader has already received `missed`.
CATCH_UP_TIMEOUT = 10
# A shorter timeout for when agents reject each other's keys, since they cannot converge.
LOCKOUT_TIMEOUT = 10
# How long to let the cluster settle. The guarantees for single faults assume a steady state, and
# readers may still get `missed` events before it is reached: a node may skip messages for 5 s after
# it joins, and it announces a departed sender's last message number again after 9.4 s (protocol.md,
# Records and messages).
WARM_UP = 12
# How long writers keep running after the faults end. This makes some writes overlap with recovery.
WRITING_AFTER_HEALING = 1
POLL_SECONDS = 0.1


async def checkpoint(cluster: Cluster, round_start: float) -> Checkpoint:
    """Waits for convergence after the faults end and records the state. Leaves writers paused."""
    recorder = cluster.recorder
    healed = recorder.now()
    recorder.add(Healed(healed))
    for host in cluster.hosts:
        # Restart any agent that exited unexpectedly. The exit is already recorded, and the other
        # checks need a complete cluster.
        if not host.is_running():
            await host.stop(SIGKILL)
            await host.start()

    pausing = asyncio.create_task(_pause_writers(cluster))
    state = await _observe_until(cluster, ClusterState.is_whole, healed)
    seconds_to_agree = round(recorder.now() - healed, 3) if state.is_whole() else None
    await pausing
    state = await _observe_until(cluster, ClusterState.is_converged, healed)
    if state.is_whole():
        await _await_deliveries(cluster, round_start)
        state = await _observe_until(cluster, ClusterState.is_converged, healed)

    entry = Checkpoint(recorder.now(), state, seconds_to_agree, os.getloadavg()[0])
    recorder.add(entry)
    for host in cluster.hosts:
        host.record_usage()
    return entry


async def repair(cluster: Cluster, state: ClusterState) -> None:
    """Recovers from a failed key rotation or a persistent split, as an operator would.

    Restarts the affected agents with the most common cookie.
    """
    ((cookie, _),) = Counter(host.cookie() for host in cluster.hosts).most_common(1)
    keys = state.keys()
    if any(host.cookie() != cookie for host in cluster.hosts) or state.is_split_by_keys():
        hosts = []
        for host in cluster.hosts:
            has_one_key = host.node in keys and len(keys[host.node].accepted) == 1
            if host.cookie() != cookie or not has_one_key:
                hosts.append(host)
    elif not state.is_whole():
        hosts = cluster.hosts
    else:
        return

    recorder = cluster.recorder
    recorder.add(Repairing(recorder.now(), [host.node for host in hosts]))
    await asyncio.gather(*(host.stop(SIGTERM) for host in hosts))
    for host in hosts:
        host.set_cookie(cookie)
        await host.start()
    await warm_up(cluster)


async def warm_up(cluster: Cluster) -> None:
    """Waits until newly started agents have formed a cluster and settled."""
    state = await _observe_until(cluster, ClusterState.is_whole, cluster.recorder.now())
    if mismatch := state.view_mismatch():
        raise RuntimeError(f"the cluster does not form, although there is no fault: {mismatch}")
    await asyncio.sleep(WARM_UP)


async def _pause_writers(cluster: Cluster) -> None:
    await asyncio.sleep(WRITING_AFTER_HEALING)
    writers = [*cluster.writers, *cluster.services, cluster.candidates]
    await asyncio.gather(*(writer.pause() for writer in writers))


async def _observe_until(
    cluster: Cluster, condition: Callable[[ClusterState], bool], since: float
) -> ClusterState:
    """Returns the first state that meets the condition, or the last one before the timeout."""
    while True:
        state = await _observe(cluster)
        elapsed = cluster.recorder.now() - since
        timeout = LOCKOUT_TIMEOUT if state.is_split_by_keys() else CONVERGENCE_TIMEOUT
        if condition(state) or elapsed > timeout:
            return state
        # Poll less often as time passes, to leave the CPU to the agents.
        await asyncio.sleep(max(POLL_SECONDS, elapsed / 5))


async def _await_deliveries(cluster: Cluster, round_start: float) -> None:
    """Waits until every reader has received either each of the round's messages or a `missed`
    event.

    If no agent was stopped, a message may still arrive after the `missed` event, so this function
    waits longer.
    """
    recorder = cluster.recorder
    began = recorder.now()
    # Give the readers a moment to receive their agents' latest events.
    await asyncio.sleep(1)
    while recorder.now() < began + DELIVERY_TIMEOUT:
        history = History(recorder.entries)
        of_round = list(deliveries(history, round_start, NEVER))
        if all(delivery.received < NEVER for delivery in of_round):
            return
        has_stopped = any(entry.time > round_start for entry in history.all(Stopped))
        if has_stopped or recorder.now() > began + CATCH_UP_TIMEOUT:
            if all(delivery.settled < NEVER for delivery in of_round):
                return
        await asyncio.sleep(2)


async def _observe(cluster: Cluster) -> ClusterState:
    agents = await asyncio.gather(*(_observe_agent(cluster, host) for host in cluster.hosts))
    members = []
    instances = []
    backends = []
    for node, writer, services in zip(cluster.nodes, cluster.writers, cluster.services):
        address = cluster.network.address(node)
        statuses = services.expected()
        members.append(Member(node, "alive", f"{address}:{AGENT_PORT}", writer.record, statuses))
        if statuses["shop"] == "running":
            backends.append(address)
        if writer.record.web is not None and writer.record.web.status == "running":
            instances.append(address)
    return ClusterState(agents, members, sorted(instances), sorted(backends))


async def _observe_agent(cluster: Cluster, host: Host) -> AgentState:
    address = cluster.network.address(host.node)
    answer = await asyncio.to_thread(dns.resolve, address, DNS_PORT, "web.service.chisme.internal")
    backends = await cluster.proxies[host.node - 1].call_backends()
    try:
        members = await _members(host)
        health = await host.api.request("GET", "/v1/health")
        keys = await _keys(host)
        return AgentState(host.node, members, answer, health["state"], keys, backends)
    except RequestFailed as error:
        print(f"{cluster.recorder.now():6.0f} s  n{host.node} does not answer: {error}", flush=True)
        return AgentState(host.node, [], answer, state=None, keys=None, backends=backends)


async def _members(host: Host) -> list[Member]:
    members = []
    for member in await host.api.request("GET", "/v1/members"):
        if member["state"] in ("alive", "suspect"):
            node = node_number(member["name"])
            record, statuses = parse_record(member), parse_statuses(member["services"])
            members.append(Member(node, member["state"], member["addrs"][0], record, statuses))
    return sorted(members, key=lambda member: member.node)


async def _keys(host: Host) -> Keys:
    status = await host.api.request("GET", "/v1/status")
    (sealing,) = [key["key"] for key in status["keys"] if key["seals"]]
    accepted = [key["key"] for key in status["keys"]]
    return Keys(sealing, accepted, cookie_file=checksum(host.cookie()))
