"""The history's entry types. Nodes are numbered from 1, and node 3 is named n3."""

from dataclasses import dataclass
from enum import Enum

from chaos.history.state import ClusterState, Record

# All messages are published to the CACHE topic, so readers of the UNUSED topic must receive
# nothing.
CACHE = "cache"
UNUSED = "unused"
# A pseudo-topic for the membership event stream.
EVENTS = "events"


class Fault(Enum):
    """The kinds of fault that the lab injects. `harness/faults.py` describes each one."""

    KILL = "kill"
    TERMINATE = "terminate"
    RESTART_ALL = "restart_all"
    RESTART_ALL_BUT_ONE = "restart_all_but_one"
    POWER_OFF = "power_off"
    FREEZE = "freeze"
    PARTITION = "partition"
    PARTITION_ONEWAY = "partition_oneway"
    PARTIAL = "partial"
    LOSS = "loss"
    ADDRESS = "address"
    CLOCK = "clock"
    ROTATE = "rotate"
    MAINTENANCE = "maintenance"
    LOSE_ALL_BUT_ONE = "lose_all_but_one"


class Job(Enum):
    """The leader elections of a run."""

    # `leader.rs`, which uses the library.
    EMBEDDED = "embedded"
    # `job.py`, under `chisme run --leader`.
    COMMAND = "command"


@dataclass(frozen=True)
class Process:
    """One run of a node's agent. `run` starts at 1 and increments on each restart."""

    node: int
    run: int


@dataclass(frozen=True)
class Link:
    """A one-way link between two hosts."""

    source: int
    target: int


class Connection(Enum):
    """A reader's connection behaviour."""

    # Stays connected for as long as the agent runs.
    STEADY = "steady"
    # Disconnects every few seconds and reconnects with Last-Event-ID.
    FLAKY = "flaky"


@dataclass(frozen=True)
class Reader:
    """A client that subscribes to one topic on one agent and reconnects if the agent restarts."""

    node: int
    topic: str
    connection: Connection = Connection.STEADY

    def describe(self) -> str:
        return f"the {self.connection.value} reader of n{self.node}"


class Outcome(Enum):
    """How a publish request ended."""

    CONFIRMED = "confirmed"
    NOT_SENT = "not_sent"
    MAYBE_DELIVERED = "maybe_delivered"
    # An error response that does not say whether the message may have been delivered.
    OTHER_ERROR = "other_error"
    # The connection failed, so it is unknown whether the message was delivered.
    NO_ANSWER = "no_answer"


@dataclass(frozen=True)
class Entry:
    # Seconds since the start of the run, on the monotonic clock.
    time: float


# Phases of the run


@dataclass(frozen=True)
class RunBegan(Entry):
    seed: int
    nodes: int


@dataclass(frozen=True)
class RoundBegan(Entry):
    faults: list[Fault]


@dataclass(frozen=True)
class Healed(Entry):
    """All faults of the round have ended."""


@dataclass(frozen=True)
class Checkpoint(Entry):
    """The end of a round: the agents have converged, or the wait for convergence timed out."""

    state: ClusterState
    # Time from the end of the faults until every agent saw all members, or None on timeout.
    seconds_to_agree: float | None
    load_average: float


@dataclass(frozen=True)
class Repairing(Entry):
    """The lab restarts the agents in `nodes` with a common cookie, between two rounds."""

    nodes: list[int]


# Actions taken by the lab


@dataclass(frozen=True)
class Started(Entry):
    process: Process


@dataclass(frozen=True)
class Stopped(Entry):
    """The lab has sent SIGKILL or SIGTERM."""

    process: Process
    signal: str


@dataclass(frozen=True)
class PoweredOff(Entry):
    """The host dies silently and loses its runtime directory."""

    node: int


@dataclass(frozen=True)
class Frozen(Entry):
    node: int


@dataclass(frozen=True)
class Thawed(Entry):
    node: int


@dataclass(frozen=True)
class LinksChanging(Entry):
    """The packet filter is being replaced.

    Until the next `LinksChanged`, either the old or the new filter may be in effect.
    """


@dataclass(frozen=True)
class LinksChanged(Entry):
    blocked: list[Link]
    loss_percent: int


@dataclass(frozen=True)
class AddressChanged(Entry):
    node: int
    address: str


@dataclass(frozen=True)
class ClockSet(Entry):
    node: int
    offset_seconds: int


@dataclass(frozen=True)
class Rotated(Entry):
    """`chisme keys rotate` has exited."""

    began: float
    # The agent that the command talked to.
    process: Process
    status: int
    output: str


# Client requests and observations


@dataclass(frozen=True)
class Publishing(Entry):
    """A client is about to publish. Each node publishes one message at a time."""

    process: Process
    topic: str
    # The message name, which is unique within the run and is the payload's first word.
    message: str
    checksum: int


@dataclass(frozen=True)
class Published(Entry):
    message: str
    outcome: Outcome
    # The error text. Empty if the message was confirmed.
    error: str


@dataclass(frozen=True)
class ReaderEntry(Entry):
    reader: Reader
    # The run number of the agent process that the reader is connected to.
    run: int
    # The id of the server-sent event.
    event_id: str


@dataclass(frozen=True)
class Received(ReaderEntry):
    sender: int
    message: str
    checksum: int


@dataclass(frozen=True)
class Missed(ReaderEntry):
    """Messages from any sender may have been lost."""


@dataclass(frozen=True)
class Snapshot(ReaderEntry):
    """The members that are up, including the reader's own node."""

    up: list[int]
    members_up: int


@dataclass(frozen=True)
class MemberEvent(ReaderEntry):
    # The agent's name for the event: "up", "suspect", "down", ...
    kind: str
    peer: int | None
    members_up: int


@dataclass(frozen=True)
class RecordRead(Entry):
    """A client has read back its agent's own record.

    This happens after a restart, or after a change request that got no response.
    """

    process: Process
    found: Record
    # The acceptable values: the last confirmed record, or the record that an unanswered change
    # request would have produced.
    allowed: list[Record]


@dataclass(frozen=True)
class Registered(Entry):
    """The agent has confirmed the registration of one of the services in `harness/services.py`."""

    node: int
    service: str


@dataclass(frozen=True)
class Deregistering(Entry):
    """A service's program is about to be stopped."""

    node: int
    service: str


@dataclass(frozen=True)
class TakenOut(Entry):
    """The agent has marked a service as failing or in maintenance."""

    node: int
    service: str
    # True if a client requested the change and the agent confirmed it. False if the agent's own
    # health check found the failure.
    is_confirmed: bool


@dataclass(frozen=True)
class Recovering(Entry):
    """The condition that caused the last `TakenOut` is about to be cleared."""

    node: int
    service: str


@dataclass(frozen=True)
class OwnServices(Entry):
    """An agent's own services, recorded on its first response and on each change."""

    asked: float
    process: Process
    # Maps each service name to its status, followed by its version if it has one.
    statuses: dict[str, str]


@dataclass(frozen=True)
class Alone(Entry):
    """All other agents were dead or frozen from `since` to `time`."""

    node: int
    since: float


@dataclass(frozen=True)
class Offered(Entry):
    """A lone agent's answer to a query for `site`, a service that runs on every host."""

    asked: float
    node: int
    # "DNS", "passing", "checks" or "instances".
    interface: str
    # The node whose instance the query selects by its tag, or None for all instances.
    only: int | None
    # The sorted nodes of the offered instances. Empty if the query failed.
    offered: list[int]


@dataclass(frozen=True)
class Called(Entry):
    """A client has looked up one host's `app` at the agent of `node`, and sent it a request."""

    node: int
    # "DNS", "passing" or "checks".
    interface: str
    target: int
    # Why the lookup or the request failed. Empty if the program answered.
    error: str


@dataclass(frozen=True)
class Led(Entry):
    """This node's leader program held leadership continuously from `time` to `until`."""

    node: int
    until: float
    job: Job = Job.EMBEDDED


@dataclass(frozen=True)
class InMaintenance(Entry):
    """This host was in maintenance from `since` to `time`."""

    node: int
    since: float


# Process exits, panics and resource usage


@dataclass(frozen=True)
class Exited(Entry):
    process: Process
    # The exit status. Negative if the process was killed by a signal.
    status: int
    was_stopped: bool


@dataclass(frozen=True)
class Panicked(Entry):
    node: int
    log_line: str


@dataclass(frozen=True)
class Usage(Entry):
    node: int
    resident_kib: int
    descriptors: int
    # The total log size across all restarts of this node's agent.
    log_bytes: int
