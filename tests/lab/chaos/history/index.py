"""Indexes history entries by kind, round, reader and message."""

import math
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import groupby
from typing import TypeVar

from chaos.history.entries import (
    EVENTS,
    Checkpoint,
    Entry,
    Fault,
    Frozen,
    MemberEvent,
    Missed,
    Outcome,
    Process,
    Published,
    Publishing,
    Reader,
    ReaderEntry,
    RoundBegan,
    RunBegan,
    Snapshot,
    Started,
    Stopped,
    Thawed,
)

# The timestamp of an event that never happened.
NEVER = math.inf

E = TypeVar("E", bound=Entry)


@dataclass(frozen=True)
class Round:
    """The period from fault injection to checkpoint. A *single-fault round* has one fault."""

    start: float
    faults: list[Fault]
    checkpoint: Checkpoint

    @property
    def end(self) -> float:
        return self.checkpoint.time

    def contains(self, time: float) -> bool:
        return self.start <= time <= self.end

    def describe(self) -> str:
        return "+".join(sorted({fault.value for fault in self.faults})) or "no fault"


@dataclass
class Message:
    """A published message, and the outcome of its publish request."""

    name: str
    topic: str
    sender: Process
    checksum: int
    sent: float
    # When the publish request returned, with or without a confirmation.
    returned: float = NEVER
    outcome: Outcome = Outcome.NO_ANSWER

    @property
    def confirmed(self) -> bool:
        return self.outcome is Outcome.CONFIRMED


class History:
    """The entries of one run, in chronological order."""

    def __init__(self, entries: Iterable[Entry]) -> None:
        self._by_kind: dict[type, list] = defaultdict(list)
        self._by_reader: dict[Reader, list[ReaderEntry]] = defaultdict(list)
        for entry in sorted(entries, key=lambda entry: entry.time):
            self._by_kind[type(entry)].append(entry)
            if isinstance(entry, ReaderEntry):
                self._by_reader[entry.reader].append(entry)

        (began,) = self.all(RunBegan)
        self.seed = began.seed
        self.nodes = range(1, began.nodes + 1)
        self.rounds = self._find_rounds()
        # Keyed by message name, in publish order.
        self.messages = self._find_messages()
        self._started = {entry.process: entry.time for entry in self.all(Started)}
        self._stopped = {entry.process: entry.time for entry in self.all(Stopped)}

    def all(self, kind: type[E]) -> list[E]:
        return self._by_kind.get(kind, [])

    def during(self, round_: Round, kind: type[E]) -> list[E]:
        return [entry for entry in self.all(kind) if round_.contains(entry.time)]

    def readers(self, topic: str) -> list[Reader]:
        return [reader for reader in self._by_reader if reader.topic == topic]

    def seen_by(self, reader: Reader) -> list[ReaderEntry]:
        return self._by_reader.get(reader, [])

    def seen_by_run(self, reader: Reader) -> list[list[ReaderEntry]]:
        """Returns the reader's entries, grouped by agent run."""
        runs = groupby(self.seen_by(reader), key=lambda entry: entry.run)
        return [list(entries) for _, entries in runs]

    def single_fault_rounds(self, *faults: Fault) -> list[Round]:
        """Returns the rounds whose only fault was one of `faults`."""
        single = [round_ for round_ in self.rounds if len(round_.faults) == 1]
        return [round_ for round_ in single if round_.faults[0] in faults]

    def healed_rounds(self) -> list[Round]:
        """Returns the rounds after which every agent saw all members."""
        return [round_ for round_ in self.rounds if round_.checkpoint.state.is_whole()]

    def started(self, process: Process) -> float:
        return self._started[process]

    def stopped(self, process: Process) -> float:
        return self._stopped.get(process, NEVER)

    def running_time(self, node: int, since: float, until: float) -> float:
        """Returns the seconds from `since` to `until`, excluding time that the node was frozen."""
        freezes = [entry.time for entry in self.all(Frozen) if entry.node == node]
        thaws = [entry.time for entry in self.all(Thawed) if entry.node == node]
        frozen = [min(end, until) - max(start, since) for start, end in zip(freezes, thaws)]
        return until - since - sum(max(seconds, 0) for seconds in frozen)

    def process_at(self, node: int, time: float) -> Process:
        """Returns the node's most recently started process as of `time`."""
        process = Process(node, run=1)
        while self._started.get(Process(node, process.run + 1), NEVER) <= time:
            process = Process(node, process.run + 1)
        return process

    def peers_at(self, node: int, time: float) -> set[int]:
        """Returns the peers that were up at `time`, according to the node's event stream."""
        run = self.process_at(node, time).run
        up: set[int] = set()
        for entry in self.seen_by(Reader(node, EVENTS)):
            if entry.time > time:
                break
            if entry.run != run:
                continue
            match entry:
                case Snapshot():
                    up = set(entry.up)
                case MemberEvent(kind="up", peer=int(peer)):
                    up.add(peer)
                case MemberEvent(kind="down" | "left", peer=int(peer)):
                    up.discard(peer)
        return up - {node}

    def processes_met(self, process: Process, time: float) -> set[Process]:
        """Returns the peer processes that `process` had reported as up at or before `time`."""
        met: set[Process] = set()
        for entry in self.seen_by(Reader(process.node, EVENTS)):
            if entry.run != process.run or entry.time > time:
                continue
            match entry:
                case Snapshot():
                    met.update(self.process_at(peer, entry.time) for peer in entry.up)
                case MemberEvent(kind="up", peer=int(peer)):
                    met.add(self.process_at(peer, entry.time))
        return met - {process}

    def missed_at(self, reader: Reader) -> list[float]:
        """Returns the times at which the reader got `missed`."""
        return [entry.time for entry in self.seen_by(reader) if isinstance(entry, Missed)]

    def _find_rounds(self) -> list[Round]:
        rounds = []
        for began in self.all(RoundBegan):
            later = [point for point in self.all(Checkpoint) if point.time > began.time]
            if later:
                rounds.append(Round(began.time, began.faults, later[0]))
        return rounds

    def _find_messages(self) -> dict[str, Message]:
        messages = {}
        for sent in self.all(Publishing):
            message = Message(sent.message, sent.topic, sent.process, sent.checksum, sent.time)
            messages[message.name] = message
        for answer in self.all(Published):
            messages[answer.message].returned = answer.time
            messages[answer.message].outcome = answer.outcome
        return messages
