"""The cluster under test, shared by faults and checkpoints."""

import random
import secrets

from chaos.history.entries import CACHE, EVENTS, UNUSED, Connection, Job, Led, Reader
from chaos.harness import clock
from chaos.harness.candidates import Candidates
from chaos.harness.host import Host
from chaos.harness.leaders import find_terms
from chaos.harness.network import Network
from chaos.harness.options import Options
from chaos.harness.readers import Follower
from chaos.harness.recorder import Recorder
from chaos.harness.services import Proxy, Services
from chaos.harness.writers import Writer


class Cluster:
    """The network, the hosts, and the clients on each host."""

    def __init__(self, options: Options, size: int, rng: random.Random) -> None:
        self.nodes = range(1, size + 1)
        self.recorder = Recorder(options.folder)
        self.network = Network(self.recorder)
        self.hosts: list[Host] = []
        self.writers: list[Writer] = []
        self.services: list[Services] = []
        self.proxies: list[Proxy] = []
        self.followers: list[Follower] = []

        clock_library = clock.build_library(options.folder)
        cookie = secrets.token_hex(32)
        for node in self.nodes:
            host = Host(node, size, options, clock_library, self.recorder)
            host.set_cookie(cookie)
            self.hosts.append(host)
            self.writers.append(Writer(host, self.recorder, fork(rng)))
            self.services.append(Services(host, self.recorder, fork(rng)))
            self.proxies.append(Proxy(host))
            for reader in _readers(node):
                self.followers.append(Follower(reader, host, self.recorder, fork(rng)))
        self.candidates = Candidates(self.hosts, fork(rng))

    async def start(self) -> None:
        await self.network.create(self.nodes)
        for host in self.hosts:
            host.install_firewall()
            await host.start()
        self.candidates.start()

    def record_logs(self) -> None:
        """Records panics and leadership terms from the logs. Call once, after all hosts stop."""
        for host in self.hosts:
            host.record_panics()
            for job, log in [(Job.EMBEDDED, host.leader_log), (Job.COMMAND, host.job_log)]:
                for term in find_terms(log.read_text().splitlines()):
                    since = self.recorder.since_start(term.since)
                    until = self.recorder.since_start(term.until)
                    self.recorder.add(Led(since, host.node, until, job))


def fork(rng: random.Random) -> random.Random:
    """Derives a per-task random generator so that scheduling does not affect a task's choices."""
    return random.Random(rng.getrandbits(64))


def _readers(node: int) -> list[Reader]:
    readers = [Reader(node, UNUSED)]
    for topic in (EVENTS, CACHE):
        readers += [Reader(node, topic, connection) for connection in Connection]
    return readers
