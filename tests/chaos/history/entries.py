"""The kinds of entries in a history. Nodes are numbered from 1, and node 3 is called n3."""

from dataclasses import dataclass
from enum import Enum

from history.state import ClusterState, Record

# The topic of all messages, and a topic whose readers must get none of them.
CACHE = "cache"
UNUSED = "unused"
# Stands for the stream of membership events where a topic is expected.
EVENTS = "events"


class Fault(Enum):
    """What the lab does to the cluster. `lab/faults.py` describes each fault."""

    KILL = "kill"
    LEAVE = "leave"
    RESTART_ALL = "restart_all"
    POWER = "power"
    FREEZE = "freeze"
    PARTITION = "partition"
    ONE_WAY = "one_way"
    PARTIAL = "partial"
    LOSS = "loss"
    ADDRESS = "address"
    CLOCK = "clock"
    ROTATE = "rotate"


@dataclass(frozen=True)
class Process:
    """One run of a node's agent. The first run is 1, and each restart adds 1."""

    node: int
    run: int


@dataclass(frozen=True)
class Link:
    """One direction between two hosts."""

    source: int
    target: int


class Connection(Enum):
    """How a reader treats its connection."""

    # Keeps it for as long as the agent runs.
    STEADY = "steady"
    # Drops it every few seconds, and reconnects with Last-Event-ID.
    FLAKY = "flaky"


@dataclass(frozen=True)
class Reader:
    """A client that follows one topic at one agent, across the agent's restarts."""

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
    # The connection failed, so the message may have been delivered.
    NO_ANSWER = "no_answer"


@dataclass(frozen=True)
class Entry:
    # Seconds since the start of the run, on the monotonic clock.
    time: float


# The course of the run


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
    """The end of a round: the agents have converged, or their time is up."""

    state: ClusterState
    # From the end of the faults until every agent saw all members. None if that did not happen.
    seconds_to_agree: float | None
    load_average: float


@dataclass(frozen=True)
class Repairing(Entry):
    """The lab restarts these agents with a common cookie, between two rounds."""

    nodes: list[int]


# What the lab does


@dataclass(frozen=True)
class Started(Entry):
    process: Process


@dataclass(frozen=True)
class Stopped(Entry):
    """The lab has sent SIGKILL or SIGTERM."""

    process: Process
    signal: str


@dataclass(frozen=True)
class PowerLost(Entry):
    """The host stops without a last packet, and loses its runtime directory."""

    node: int


@dataclass(frozen=True)
class Frozen(Entry):
    node: int


@dataclass(frozen=True)
class Thawed(Entry):
    node: int


@dataclass(frozen=True)
class LinksChanging(Entry):
    """Until the next `LinksChanged`, either the old or the new packet filter applies."""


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
    """`chisme keys rotate` has ended."""

    began: float
    # The agent that the command talked to.
    process: Process
    status: int
    output: str


# What clients do and see


@dataclass(frozen=True)
class Publishing(Entry):
    """A client is about to publish. Each node publishes one message at a time."""

    process: Process
    topic: str
    # Unique within the run. It is also the first word of the message.
    message: str
    checksum: int


@dataclass(frozen=True)
class Published(Entry):
    message: str
    outcome: Outcome
    # Empty if the message is confirmed.
    error: str


@dataclass(frozen=True)
class ReaderEntry(Entry):
    reader: Reader
    # The run of the agent that the reader is connected to.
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
    """Messages of any sender may be missing."""


@dataclass(frozen=True)
class Snapshot(ReaderEntry):
    """The members that are up, including the reader's own node."""

    up: list[int]
    members_up: int


@dataclass(frozen=True)
class MemberEvent(ReaderEntry):
    # As the agent calls it: "up", "suspect", "down", ...
    kind: str
    peer: int | None
    members_up: int


@dataclass(frozen=True)
class RecordRead(Entry):
    """A client has read its agent's own record, after a restart or an unanswered change."""

    process: Process
    found: Record
    # The last confirmed record, and the outcome of an unanswered change.
    allowed: list[Record]


@dataclass(frozen=True)
class Registered(Entry):
    """The agent has confirmed the registration of one of the services in `lab/services.py`."""

    node: int
    service: str


@dataclass(frozen=True)
class Deregistering(Entry):
    """The program of a service is about to be stopped."""

    node: int
    service: str


@dataclass(frozen=True)
class TakenOut(Entry):
    """A service fails a check or is in maintenance, and its agent knows that."""

    node: int
    service: str
    # Whether the agent has confirmed a request, instead of having found the failure by a probe.
    is_confirmed: bool


@dataclass(frozen=True)
class Recovering(Entry):
    """The cause of the last `TakenOut` is about to end."""

    node: int
    service: str


@dataclass(frozen=True)
class OwnServices(Entry):
    """The first answer of an agent about its own services, or an answer that differs."""

    asked: float
    process: Process
    # By name: the status, and the version if there is one.
    statuses: dict[str, str]


@dataclass(frozen=True)
class Led(Entry):
    """The leader program of this node led without interruption from `time` to `until`."""

    node: int
    until: float


# What the operating system reports


@dataclass(frozen=True)
class Exited(Entry):
    process: Process
    # Negative if a signal ended the process.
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
    # Of all runs of this node's agent together.
    log_bytes: int
