"""Asks an agent for the instances of `site`, in each way that proxies and clients use."""

import asyncio

from chaos.history.entries import Offered
from chaos.harness.api import RequestFailed, node_number
from chaos.harness.cluster import Cluster
from chaos.harness.host import DNS_PORT, Host
from testbed import dns

QUERY_PAUSE = 0.25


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
                offered = sorted(await _query(cluster, host, interface, only))
            except RequestFailed:
                offered = []
            recorder.add(Offered(recorder.now(), asked, host.node, interface, only, offered))
        await asyncio.sleep(QUERY_PAUSE)


async def _query(cluster: Cluster, host: Host, interface: str, only: int | None) -> list[int]:
    if interface == "instances":
        instances = await host.api.request("GET", "/v1/instances/site")
        return [node_number(instance["node"]) for instance in instances]
    if interface == "DNS":
        name = ("" if only is None else f"n{only}.") + "site.service.chisme.internal"
        server = cluster.network.address(host.node)
        addresses = await asyncio.to_thread(dns.resolve, server, DNS_PORT, name)
        return [_node_at(address) for address in addresses or []]
    path = "/v1/health/service/site?tag=" + ("" if only is None else f"n{only}")
    if interface == "passing":
        rows = await host.api.request("GET", f"{path}&passing")
    else:
        # Traefik fetches all instances, and filters them by their checks.
        rows = await host.api.request("GET", path)
        rows = [row for row in rows if all(one["Status"] == "passing" for one in row["Checks"])]
    return [_node_at(row["Service"]["Address"]) for row in rows]


def _node_at(address: str) -> int:
    return int(address.split(".")[2])
