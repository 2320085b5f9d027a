"""The network namespaces that act as hosts in a sandbox, and their packet filters."""

import os
import re
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from signal import Signals


class Namespace:
    """A named network namespace, or the sandbox's own if the name is None."""

    def __init__(self, name: str | None) -> None:
        self.name = name
        # The command prefix that enters this namespace.
        self.enter = ["nsenter", f"--net=/run/netns/{name}"] if name else []

    def run(self, *command: str, lines: Iterable[str] = ()) -> str:
        """Runs a command with `lines` on its stdin and returns its output."""
        if os.getpid() != 1:
            raise RuntimeError("refusing to change the network outside a sandbox")
        text = "".join(f"{line}\n" for line in lines)
        return subprocess.check_output([*self.enter, *command], input=text, text=True)

    def ip(self, *commands: str) -> None:
        self.run("ip", "-batch", "-", lines=commands)

    def create(self, port: str) -> None:
        """Creates the namespace and links its `eth0` to the new interface `port` in `LOCAL`."""
        LOCAL.ip(
            f"netns add {self.name}",
            f"link add {port} up type veth peer name eth0 netns {self.name}",
        )
        self.ip("link set lo up", "link set eth0 up")

    def set_rules(self, rules: Iterable[str], hook: str = "input") -> None:
        """Atomically replaces the nftables rules on a netfilter hook."""
        script = [
            "add table inet lab",
            f"add chain inet lab {hook} {{ type filter hook {hook} priority 0; }}",
            f"flush chain inet lab {hook}",
            *(f"add rule inet lab {hook} {rule}" for rule in rules),
        ]
        self.run("nft", "-f", "-", lines=script)

    def counted_bytes(self) -> int:
        """Returns the number of bytes matched by the `counter` rule, including IP headers.

        The namespace must have exactly one such rule.
        """
        (count,) = re.findall(r" bytes (\d+)", self.run("nft", "list", "table", "inet", "lab"))
        return int(count)

    def sent_datagrams(self) -> int:
        lines = self.run("cat", "/proc/net/snmp").splitlines()
        names, values = [line.split() for line in lines if line.startswith("Udp:")]
        return int(values[names.index("OutDatagrams")])


LOCAL = Namespace(None)


class LanHost(Namespace):
    """A host at 10.0.0.NUMBER on the bridge `lan`. See `create_lan`."""

    def __init__(self, number: int) -> None:
        super().__init__(f"h{number}")
        self.address = f"10.0.0.{number}"
        self.port = f"p{number}"

    def heal(self) -> None:
        LOCAL.ip(f"link set {self.port} master lan")

    def partition(self) -> None:
        """Detaches the host from the bridge. Its interface stays up, so packets just vanish."""
        LOCAL.ip(f"link set {self.port} nomaster")

    def signal_all(self, signal: Signals) -> None:
        for pid in LOCAL.run("ip", "netns", "pids", self.name).split():
            with suppress(ProcessLookupError):
                os.kill(int(pid), signal)

    def power_off(self) -> None:
        # Partition first so that peers do not see the kernel close the host's connections.
        self.partition()
        self.signal_all(Signals.SIGKILL)


def create_lan(numbers: Iterable[int]) -> dict[int, LanHost]:
    """Creates the bridge `lan`, and a host on it for each number."""
    LOCAL.ip("link add lan up type bridge")
    hosts = {number: LanHost(number) for number in numbers}
    for host in hosts.values():
        host.create(host.port)
        host.ip(f"address add {host.address}/24 dev eth0")
        host.heal()
    return hosts


def loss_rule(percent: int) -> str:
    """Returns a rule that randomly drops packets of all protocols, including TCP and ICMP."""
    return f"numgen random mod 100 < {percent} drop"
