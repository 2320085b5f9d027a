"""The observed and expected cluster state after all faults have ended."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Service:
    """An agent's `web` service."""

    port: int
    status: str


@dataclass(frozen=True)
class Record:
    """An agent's tags and `web` service. Long tag values are abbreviated."""

    tags: dict[str, str]
    web: Service | None


@dataclass(frozen=True)
class Member:
    """A member that is up."""

    node: int
    state: str
    address: str
    record: Record
    # Maps each service from `harness/services.py` to its status, followed by its version if it has one.
    statuses: dict[str, str]


@dataclass(frozen=True)
class Keys:
    """An agent's key ids, and a checksum of its cookie file."""

    sealing: str
    accepted: list[str]
    cookie_file: int


@dataclass(frozen=True)
class AgentState:
    """The state reported by one agent."""

    node: int
    # Sorted by node.
    members: list[Member]
    # The sorted addresses that DNS returned for `web`, or None if the query got no response.
    dns: list[str] | None
    # From `/v1/health`: "joining", "first", "joined" or "cut_off". None if the request failed.
    state: str | None
    # The agent's keys, or None if it did not respond to API requests.
    keys: Keys | None
    # The sorted `shop` addresses from a blocking query. An address is marked "(fails)" if the lab's
    # test request to it failed.
    backends: list[str]


@dataclass(frozen=True)
class ClusterState:
    """The state reported by every agent, along with the expected state.

    Each `*_mismatch` method describes the first difference between the two, or returns None if they
    match.
    """

    agents: list[AgentState]
    expected_members: list[Member]
    expected_dns: list[str]
    expected_backends: list[str]

    def is_whole(self) -> bool:
        return self.view_mismatch() is None

    def is_converged(self) -> bool:
        mismatches = [self.view_mismatch(), self.record_mismatch(), self.status_mismatch()]
        return not any([*mismatches, self.dns_mismatch(), self.backend_mismatch()])

    def view_mismatch(self) -> str | None:
        for agent in self.agents:
            if agent.keys is None:
                return f"n{agent.node} does not answer"
            seen = {member.node: member for member in agent.members}
            for expected in self.expected_members:
                member = seen.pop(expected.node, None)
                if member is None:
                    return f"n{agent.node} does not see n{expected.node}"
                if member.state != expected.state or member.address != expected.address:
                    return f"n{agent.node} sees n{member.node} {member.state} at {member.address}"
            if seen:
                return f"n{agent.node} sees n{min(seen)}, which does not exist"
            if agent.state != "joined":
                return f"n{agent.node} sees all members, but its state is {agent.state}"
        return None

    def record_mismatch(self) -> str | None:
        expected = {member.node: member.record for member in self.expected_members}
        for agent in self.agents:
            for member in agent.members:
                if member.record != expected.get(member.node):
                    return f"n{agent.node} has an outdated {member.record} of n{member.node}"
        return None

    def status_mismatch(self) -> str | None:
        expected = {member.node: member.statuses for member in self.expected_members}
        for agent in self.agents:
            for member in agent.members:
                if member.statuses != expected.get(member.node):
                    found = f"n{agent.node} has {member.statuses} for n{member.node}"
                    return f"{found} instead of {expected.get(member.node)}"
        return None

    def backend_mismatch(self) -> str | None:
        for agent in self.agents:
            if agent.backends != self.expected_backends:
                found = f"the proxy of n{agent.node} has {agent.backends}"
                return f"{found} instead of {self.expected_backends}"
        return None

    def dns_mismatch(self) -> str | None:
        for agent in self.agents:
            if agent.dns != self.expected_dns:
                return f"n{agent.node} answers {agent.dns} instead of {self.expected_dns}"
        return None

    def keys(self) -> dict[int, Keys]:
        """Returns the keys of each agent that answered."""
        return {agent.node: agent.keys for agent in self.agents if agent.keys is not None}

    def is_split_by_keys(self) -> bool:
        """Returns whether any agent rejects another agent's sealing key."""
        all_keys = self.keys().values()
        sealing = {keys.sealing for keys in all_keys}
        return any(not sealing.issubset(keys.accepted) for keys in all_keys)
