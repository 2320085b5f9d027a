"""A host's services, each registered the way a real client would register it.

| service | registered by                       | what changes                       |
|---------|-------------------------------------|------------------------------------|
| `conf`  | the configuration file              | its version by SIGHUP; maintenance |
| `site`  | the configuration file              | nothing                            |
| `beat`  | a Consul client, with a TTL check   | pass, warn, fail, or no heartbeat  |
| `shop`  | a Consul client, with an HTTP check | the status of its responses        |
| `app`   | `chisme run`                        | the program is stopped or killed   |

The Consul clients register only once per boot, so the agent must persist their services.
"""

import asyncio
import itertools
import random
import urllib.request
from contextlib import suppress
from signal import SIGHUP, SIGKILL, SIGTERM
from typing import Any

from chaos.history.entries import Deregistering, OwnServices, Recovering, Registered, TakenOut
from chaos.harness.api import RequestFailed, parse_statuses
from chaos.harness.host import POLL_SECONDS, PROGRAM_PORT, Host
from chaos.harness.recorder import Recorder

# Each `*_PAUSE` constant is the mean interval between repetitions of an action, in seconds.
CHANGE_PAUSE = 4
HEARTBEAT_PAUSE = 1
OBSERVE_PAUSE = 0.3
RETRY_PAUSE = 0.2

PROBE_HEADER = ("X-Probe", "chaos")
SHOP_CHECK = {
    "HTTP": f"http://127.0.0.1:{PROGRAM_PORT}/",
    "Header": {PROBE_HEADER[0]: [PROBE_HEADER[1]]},
    "Interval": "1s",
}
REGISTRATIONS = {
    "beat": {"Name": "beat", "Port": 1, "Check": {"TTL": "5s"}},
    "shop": {"Name": "shop", "Port": PROGRAM_PORT, "Check": SHOP_CHECK},
}
# The expected service status for each kind of heartbeat.
HEARTBEATS = {"pass": "running", "warn": "warning", "fail": "failing", "silence": "failing"}


class Services:
    """Drives a host's services. Requests continue while the agent is starting or leaving."""

    def __init__(self, host: Host, recorder: Recorder, rng: random.Random) -> None:
        self._host = host
        self._recorder = recorder
        self._rng = rng
        self._is_paused = True
        self._is_changing = False
        # Each `shop` outage uses a different HTTP status, so that the check output shows which
        # outage the agent has detected.
        self._error_statuses = itertools.cycle(range(500, 600))
        self._conf_version = 1
        self._heartbeat = "pass"
        self._shop_status = 200
        self._maintenance_boot: int | None = None
        # For each service, the host's boot number when it was last registered or taken out.
        self._registered: dict[str, int] = {}
        self._taken_out: dict[str, int] = {}
        self._write_configuration()
        host.replace_file(host.status_file, "200")

    async def run(self) -> None:
        await asyncio.gather(self._change(), self._send_heartbeats(), self._observe())

    def resume(self) -> None:
        self._is_paused = False

    async def pause(self) -> None:
        self._is_paused = True
        while self._is_changing:
            await asyncio.sleep(POLL_SECONDS)

    def expected(self) -> dict[str, str]:
        """Returns each service's expected status and version once changes have settled."""
        conf = "paused" if self._is_in_maintenance() else "running"
        return {
            "app": f"running {self._host.program_version}",
            "beat": HEARTBEATS[self._heartbeat],
            "conf": f"{conf} {self._conf_version}",
            "shop": {200: "running", 429: "warning"}.get(self._shop_status, "failing"),
            "site": "running",
        }

    async def _change(self) -> None:
        changes = [self._reload, self._switch_maintenance, self._restart_program]
        changes += 2 * [self._change_heartbeat, self._change_shop]
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / CHANGE_PAUSE))
            if not self._is_paused:
                self._is_changing = True
                await self._rng.choice(changes)()
                self._is_changing = False

    async def _reload(self) -> None:
        # Wait for startup to finish: the agent may have read the file but not yet installed its
        # SIGHUP handler.
        await self._host.ready.wait()
        if self._host.ready.is_set():
            self._conf_version += 1
            self._write_configuration()
            self._host.signal_agent(SIGHUP)

    def _write_configuration(self) -> None:
        text = f'[[service]]\nname = "conf"\nport = 1\nversion = "{self._conf_version}"\n'
        text += f'[[service]]\nname = "site"\nport = 1\ntags = ["n{self._host.node}"]\n'
        self._host.replace_file(self._host.config_file, text)

    def _is_in_maintenance(self) -> bool:
        return self._maintenance_boot == self._host.boot

    async def _switch_maintenance(self) -> None:
        enable = not self._is_in_maintenance()
        if not enable:
            self._note_recovering("conf")
        path = f"/v1/agent/service/maintenance/conf?enable={str(enable).lower()}"
        while (boot := await self._put(path)) is None:
            await asyncio.sleep(RETRY_PAUSE)
        self._maintenance_boot = boot if enable else None
        if enable:
            self._note_taken_out("conf", boot, is_confirmed=True)

    async def _restart_program(self) -> None:
        self._registered.pop("app", None)
        self._recorder.add(Deregistering(self._recorder.now(), self._host.node, "app"))
        await self._host.restart_program(self._rng.choice([SIGTERM, SIGKILL]))

    async def _change_heartbeat(self) -> None:
        self._heartbeat = self._rng.choice(["pass", *HEARTBEATS])

    async def _change_shop(self) -> None:
        self._note_recovering("shop")
        self._shop_status = self._rng.choice([200, 200, 429, next(self._error_statuses)])
        self._host.replace_file(self._host.status_file, str(self._shop_status))

    async def _send_heartbeats(self) -> None:
        while True:
            await asyncio.sleep(self._rng.uniform(0, 2 * HEARTBEAT_PAUSE))
            for name, body in REGISTRATIONS.items():
                if self._registered.get(name) != self._host.boot:
                    self._note_registered(name, await self._put("/v1/agent/service/register", body))
            heartbeat = self._heartbeat
            if heartbeat == "silence":
                continue
            if heartbeat != "fail":
                self._note_recovering("beat")
            boot = await self._put(f"/v1/agent/check/{heartbeat}/service:beat")
            if heartbeat == "fail":
                self._note_taken_out("beat", boot, is_confirmed=True)

    async def _put(self, path: str, body: Any = None) -> int | None:
        """Sends a PUT. Returns the host's boot number at send time, or None on failure."""
        boot = self._host.boot
        try:
            await self._host.api.send("PUT", path, body)
        except RequestFailed:
            return None
        return boot

    async def _observe(self) -> None:
        """Polls the agent's own services and records the first response and every change."""
        last = None
        while True:
            process, boot, asked = self._host.process, self._host.boot, self._recorder.now()
            try:
                instances = await self._host.api.request("GET", "/v1/services")
            except RequestFailed:
                await asyncio.sleep(POLL_SECONDS)
                continue
            own = [instance["service"] for instance in instances if instance["local"]]
            statuses = parse_statuses(own)
            if (process, statuses) != last:
                last = (process, statuses)
                self._recorder.add(OwnServices(self._recorder.now(), asked, process, statuses))
            self._note_results(own, boot)
            await asyncio.sleep(OBSERVE_PAUSE)

    def _note_results(self, own: list[Any], boot: int) -> None:
        for service in own:
            is_present_version = service["version"] == str(self._host.program_version)
            if service["name"] == "app" and is_present_version and not self._is_changing:
                self._note_registered("app", boot)
            reason = service.get("reason", "")
            if service["name"] == "shop" and self._shop_status >= 500:
                if reason.endswith(f"HTTP status {self._shop_status}"):
                    self._note_taken_out("shop", boot, is_confirmed=False)

    def _note_registered(self, name: str, boot: int | None) -> None:
        if boot == self._host.boot and self._registered.get(name) != boot:
            self._registered[name] = boot
            self._recorder.add(Registered(self._recorder.now(), self._host.node, name))

    def _note_taken_out(self, name: str, boot: int | None, is_confirmed: bool) -> None:
        if boot == self._host.boot and self._taken_out.get(name) != boot:
            self._taken_out[name] = boot
            self._recorder.add(TakenOut(self._recorder.now(), self._host.node, name, is_confirmed))

    def _note_recovering(self, name: str) -> None:
        if self._taken_out.pop(name, None) is not None:
            self._recorder.add(Recovering(self._recorder.now(), self._host.node, name))


class Proxy:
    """Watches the passing instances of `shop` with blocking queries, like a load balancer."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._backends: list[str] = []

    async def run(self) -> None:
        index = "0"
        while True:
            try:
                path = f"/v1/health/service/shop?passing&index={index}&wait=5m"
                headers, rows = await self._host.api.request_with_headers("GET", path)
            except RequestFailed:
                await asyncio.sleep(RETRY_PAUSE)
                continue
            index = headers["x-consul-index"]
            self._backends = sorted(row["Service"]["Address"] for row in rows)

    async def call_backends(self) -> list[str]:
        """Sends a request to each backend and returns their addresses, marking any that failed."""
        return [await asyncio.to_thread(_call, address) for address in self._backends]


def _call(address: str) -> str:
    url = f"http://{address}:{PROGRAM_PORT}/"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with suppress(OSError):
        opener.open(urllib.request.Request(url, headers=dict([PROBE_HEADER])), timeout=2).close()
        return address
    return f"{address} (fails)"
