"""The hosts' network.

Host N is a network namespace with the address 10.0.N.2 or 10.0.N.3. The lab's own namespace
routes between the hosts, so one nftables chain decides which packets pass.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from chaos.history.entries import AddressChanged, Link, LinksChanged, LinksChanging
from chaos.harness.recorder import Recorder
from testbed.network import LOCAL, Namespace, loss_rule


@dataclass
class Impairment:
    """One fault's effect on the network."""

    blocked: list[Link] = field(default_factory=list)
    loss_percent: int = 0


def possible_addresses(node: int) -> list[str]:
    return [f"10.0.{node}.2", f"10.0.{node}.3"]


def namespace(node: int) -> Namespace:
    return Namespace(f"h{node}")


class Network:
    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self._addresses: dict[int, str] = {}
        self._impairments: list[Impairment] = []
        # Serialises network changes because faults can overlap.
        self._lock = asyncio.Lock()

    async def create(self, nodes: range) -> None:
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        for node in nodes:
            namespace(node).create(port=f"p{node}")
            LOCAL.ip(f"address add 10.0.{node}.1/24 dev p{node}")
            await self._set_address(node, possible_addresses(node)[0])

    def address(self, node: int) -> str:
        return self._addresses[node]

    async def change_address(self, node: int) -> None:
        async with self._lock:
            first, second = possible_addresses(node)
            address = second if self.address(node) == first else first
            await self._set_address(node, address)
            self._recorder.add(AddressChanged(self._recorder.now(), node, address))

    @asynccontextmanager
    async def impaired(self, impairment: Impairment) -> AsyncIterator[None]:
        self._impairments.append(impairment)
        await self._apply_impairments()
        yield
        self._impairments.remove(impairment)
        await self._apply_impairments()

    async def _set_address(self, node: int, address: str) -> None:
        commands = [
            "address flush dev eth0",
            f"address add {address}/24 dev eth0",
            f"route add default via 10.0.{node}.1",
        ]
        await asyncio.to_thread(namespace(node).ip, *commands)
        self._addresses[node] = address

    async def _apply_impairments(self) -> None:
        async with self._lock:
            blocked = [link for impairment in self._impairments for link in impairment.blocked]
            loss = max((impairment.loss_percent for impairment in self._impairments), default=0)
            rules = [f'iifname "p{link.source}" oifname "p{link.target}" drop' for link in blocked]
            if loss:
                rules.append(loss_rule(loss))
            self._recorder.add(LinksChanging(self._recorder.now()))
            await asyncio.to_thread(LOCAL.set_rules, rules, hook="forward")
            self._recorder.add(LinksChanged(self._recorder.now(), blocked, loss))
