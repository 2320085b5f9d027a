"""Asks an agent for the instances of a service, in each way that proxies and clients use."""

import asyncio
from collections.abc import Awaitable

from chaos.history.entries import Called, Offered
from chaos.harness.api import RequestFailed, node_number
from chaos.harness.cluster import Cluster
from chaos.harness.host import DNS_PORT, POLL_SECONDS, PROGRAM_PORT, Host
from testbed import dns

QUERY_PAUSE = 0.25
CALL_PAUSE = 0.05
CALL_TIMEOUT = 5


async def record_offers(cluster: Cluster, host: Host, peer: int, seconds: float) -> None:
    """Records for `seconds` what `host` offers of all instances, and of the one on `peer`."""
    recorder = cluster.recorder
    end = recorder.now() + seconds
    queries = [("instances", None)]
    for interface in ("DNS", "passing", "checks"):
        queries += [(interface, None), (interface, peer)]
    while recorder.now() < end:
        for interface, only in queries:
            asked = recorder.now()
            try:
                offered = sorted(await _query(cluster, host, interface, "site", only))
            except RequestFailed:
                offered = []
            recorder.add(Offered(recorder.now(), asked, host.node, interface, only, offered))
        await asyncio.sleep(QUERY_PAUSE)


async def record_calls(cluster: Cluster, host: Host, peer: int, during: Awaitable[None]) -> None:
    """Records requests to the `app` on `peer`, which clients look up at `host` each time."""
    while await _call(cluster, host, "DNS", peer):
        await asyncio.sleep(POLL_SECONDS)
    fault = asyncio.ensure_future(during)
    while not fault.done():
        for interface in ("DNS", "passing", "checks"):
            error = await _call(cluster, host, interface, peer)
            cluster.recorder.add(Called(cluster.recorder.now(), host.node, interface, peer, error))
        await asyncio.sleep(CALL_PAUSE)
    await fault


async def _call(cluster: Cluster, host: Host, interface: str, peer: int) -> str:
    """Returns why the request failed, or an empty text if the program answered with any status."""
    try:
        offered = await _query(cluster, host, interface, "app", peer)
        if offered != [peer]:
            return f"the agent offers {offered}"
        async with asyncio.timeout(CALL_TIMEOUT):
            address = cluster.network.address(peer)
            reader, writer = await asyncio.open_connection(address, PROGRAM_PORT)
            writer.write(b"GET / HTTP/1.0\r\n\r\n")
            response = await reader.read()
            writer.close()
    except (RequestFailed, OSError) as error:
        return repr(error)
    return "" if response.startswith(b"HTTP/") else "no response"


async def _query(
    cluster: Cluster, host: Host, interface: str, service: str, only: int | None
) -> list[int]:
    if interface == "instances":
        instances = await host.api.request("GET", f"/v1/instances/{service}")
        return [node_number(instance["node"]) for instance in instances]
    if interface == "DNS":
        name = ("" if only is None else f"n{only}.") + f"{service}.service.chisme.internal"
        server = cluster.network.address(host.node)
        addresses = await asyncio.to_thread(dns.resolve, server, DNS_PORT, name)
        return [_node_at(address) for address in addresses or []]
    path = f"/v1/health/service/{service}?tag=" + ("" if only is None else f"n{only}")
    if interface == "passing":
        rows = await host.api.request("GET", f"{path}&passing")
    else:
        # Traefik fetches all instances, and filters them by their checks.
        rows = await host.api.request("GET", path)
        rows = [row for row in rows if all(one["Status"] == "passing" for one in row["Checks"])]
    return [_node_at(row["Service"]["Address"]) for row in rows]


def _node_at(address: str) -> int:
    return int(address.split(".")[2])
