"""Promises about the server-sent event streams."""

from collections import defaultdict
from dataclasses import dataclass
from itertools import chain, pairwise

from chaos.history.entries import (
    CACHE,
    EVENTS,
    Connection,
    MemberEvent,
    Missed,
    Reader,
    Received,
    Snapshot,
)
from chaos.history.index import History
from chaos.promises.promise import Cases, Held, Kind, Quote, Violation, promise

# The events that are only allowed for a member that is up.
ABOUT_PRESENT_MEMBER = ("down", "left", "suspect", "busy", "recovered", "updated")


@promise(
    Kind.SAFETY,
    Quote(
        "For each member, `Up` alternates with `Down` or `Left`, and the events add up to the"
        " member list."
    ),
    Quote("`Left` may follow `Down`"),
)
def events_add_up(history: History) -> Cases:
    """Each event, and each checkpoint, is consistent with the view built from earlier events."""
    for reader in history.readers(EVENTS):
        yield from _replay(history, reader)
    for round_ in history.healed_rounds():
        for node in history.nodes:
            absent = set(history.nodes) - history.peers_at(node, round_.end) - {node}
            if absent:
                detail = f"n{node} lists n{min(absent)}, but its events do not"
                yield Violation(round_.end, "events differ from the member list", detail)


@promise(Kind.SAFETY, Quote("An HTTP client that reconnects with `Last-Event-ID` misses nothing."))
def last_event_id(history: History) -> Cases:
    """A flaky reader receives the same events as the steady reader on the same agent.

    A restarted agent cannot know which messages its readers lack, so it must send `missed`.
    """
    for node in history.nodes:
        for topic in (EVENTS, CACHE):
            steady = _by_session(history, Reader(node, topic, Connection.STEADY))
            flaky = _by_session(history, Reader(node, topic, Connection.FLAKY))
            for session in sorted(steady.keys() & flaky.keys()):
                yield _compare(node, topic, steady[session], flaky[session])

    for reader in history.readers(CACHE):
        for previous, entry in pairwise(history.seen_by(reader)):
            if entry.run == previous.run:
                continue
            if isinstance(entry, Missed):
                yield Held()
            else:
                detail = f"{reader.describe()} got no missed"
                yield Violation(entry.time, "restart without missed", detail)


def _replay(history: History, reader: Reader) -> Cases:
    up: set[int | None] = set()
    # The members that may be down: their last event was `down`, or the snapshot did not list them.
    down: set[int | None] = set()
    for entry in history.seen_by(reader):
        if isinstance(entry, Snapshot):
            up = set(entry.up)
            down = set(history.nodes) - up
            if entry.members_up != len(up):
                yield Violation(entry.time, "wrong count", f"a snapshot of n{reader.node}")
        if not isinstance(entry, MemberEvent):
            continue

        was_up = entry.peer in up
        is_left_after_down = entry.kind == "left" and entry.peer in down
        if entry.kind == "up":
            up.add(entry.peer)
        elif entry.kind in ("down", "left"):
            up.discard(entry.peer)
        if entry.kind == "down":
            down.add(entry.peer)
        elif entry.kind in ("up", "left"):
            down.discard(entry.peer)

        detail = f"n{reader.node} reports {entry.kind} for n{entry.peer}"
        if entry.kind == "up" and was_up:
            yield Violation(entry.time, "up twice", detail)
        elif entry.kind in ABOUT_PRESENT_MEMBER and not was_up and not is_left_after_down:
            yield Violation(entry.time, "the member was not up", detail)
        elif entry.members_up != len(up):
            yield Violation(entry.time, "wrong count", f"{detail}, with n={entry.members_up}")
        else:
            yield Held()


@dataclass(frozen=True)
class Numbered:
    """An event sent to all of an agent's readers, with the sequence number from its id."""

    number: int
    content: str
    time: float


def _by_session(history: History, reader: Reader) -> dict[str, list[Numbered]]:
    """Groups a reader's events by session. Event ids have the form SESSION-NUMBER."""
    sessions = defaultdict(list)
    runs = history.seen_by_run(reader)
    # Skip snapshots and the first `missed` after a restart, because the agent generates them
    # separately for each reader.
    for entries in runs:
        if entries[0].run > 1 and isinstance(entries[0], Missed):
            del entries[0]
    for entry in chain(*runs):
        match entry:
            case Received():
                content = entry.message
            case MemberEvent():
                content = f"{entry.kind} n{entry.peer}"
            case Missed():
                content = "missed"
            case _:
                continue
        session, _, number = entry.event_id.partition("-")
        if number:
            sessions[session].append(Numbered(int(number), content, entry.time))
    return sessions


def _compare(
    node: int, topic: str, steady: list[Numbered], flaky: list[Numbered]
) -> Held | Violation:
    """Compares two readers' events over the range of sequence numbers that both cover."""
    common = range(
        max(steady[0].number, flaky[0].number), min(steady[-1].number, flaky[-1].number) + 1
    )
    expected = [f"{event.number}: {event.content}" for event in steady if event.number in common]
    found = [f"{event.number}: {event.content}" for event in flaky if event.number in common]
    if found == expected:
        return Held()
    differences = sorted(set(found) ^ set(expected))[:3] or "order or repetition"
    detail = f"the readers of {topic} on n{node} differ in {differences}"
    return Violation(flaky[0].time, "a flaky reader got other events", detail)
