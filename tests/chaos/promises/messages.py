"""Promises about ordinary messages."""

from collections.abc import Iterator
from itertools import groupby

from history.deliveries import Delivery, deliveries
from history.entries import (
    CACHE,
    ClockSet,
    Fault,
    Link,
    LinksChanged,
    LinksChanging,
    Missed,
    Process,
    ReaderEntry,
    Received,
)
from history.index import NEVER, History, Message, Round
from promises.promise import Cases, Guide, Held, Kind, Quote, Violation, promise

SENDER_ENDED = "only the sender had the message, and it ended"
HOLDERS_ENDED = "all processes that had the message ended"
JOINED_LATER = "the reader's agent was running, but joined later"
JUST_JOINED = "the reader's agent had just joined, and had not met the sender"
CLOCK_SET_BACK = "the sender restarted after its clock was set back"
SENDER_ALONE = "the sender saw no other member"

# How long an event may take to reach its reader, in seconds.
EVENT_DELAY = 1
# How long a member is a newcomer at most (PROTOCOL.md, Messages, rule 4).
NEWCOMER_SECONDS = 10


@promise(
    Kind.SAFETY,
    Quote(Guide.LIBRARY, "A message that does not arrive is never lost in silence."),
    Quote(Guide.AGENT, "So a cache that is cleared then is never wrong."),
)
def no_silent_loss(history: History) -> Cases:
    """Each reader gets each confirmed message, or a `missed` after the message was sent."""
    for round_ in history.healed_rounds():
        for delivery in deliveries(history, round_.start, round_.end):
            if delivery.received < NEVER or delivery.missed <= round_.end:
                yield Held()
                continue
            message = delivery.message
            detail = f"n{delivery.node} got neither {message.name} nor missed"
            yield Violation(message.sent, _cause_of_loss(history, round_, delivery), detail)


@promise(
    Kind.TIMING,
    Quote(
        Guide.LIBRARY,
        "Each member that is up gets it, or its readers get `Missed` with the sender, some seconds"
        " later.",
    ),
)
def timely_delivery(history: History) -> Cases:
    """The message or a `missed` arrives before the checkpoint, which waits 25 s for it."""
    for round_ in history.healed_rounds():
        for delivery in deliveries(history, round_.start, round_.end):
            if delivery.settled <= round_.end:
                yield Held()
            elif delivery.received < NEVER:
                delay = delivery.received - round_.end
                name = delivery.message.name
                detail = f"n{delivery.node} got {name} {delay:.0f} s after the checkpoint"
                yield Violation(delivery.message.sent, "late", detail)


@promise(Kind.SAFETY, Quote(Guide.LIBRARY, "| order | that of each sender;"))
def sender_order(history: History) -> Cases:
    """The messages of one process arrive in the order in which it published them, and once."""
    for stream in _streams(history):
        newest: dict[Process, Message] = {}
        seen = set()
        for entry in stream:
            if not isinstance(entry, Received) or entry.message not in history.messages:
                continue
            message = history.messages[entry.message]
            previous = newest.get(message.sender, message)
            detail = f"n{entry.reader.node} got {message.name} after {previous.name}"
            if message.name in seen:
                yield Violation(entry.time, "delivered twice", detail)
            elif message.sent >= previous.sent:
                newest[message.sender] = message
                yield Held()
            elif _started_with_clock_set_back(history, message.sender):
                yield Violation(entry.time, CLOCK_SET_BACK, detail)
            else:
                yield Violation(entry.time, "out of order", detail)
            seen.add(message.name)


@promise(Kind.SAFETY, Quote(Guide.LIBRARY, "`Missed` comes before its later messages."))
def missed_before_gap(history: History) -> Cases:
    """If a reader's messages from one process skip a confirmed one, a `missed` is in between."""
    predecessors = _confirmed_predecessors(history)
    for stream in _streams(history):
        newest: dict[Process, Message] = {}
        warned: set[Process] = set()
        for entry in stream:
            if isinstance(entry, Missed):
                warned.update(sender for sender in newest if entry.sender in (None, sender.node))
            if not isinstance(entry, Received) or entry.message not in history.messages:
                continue
            message = history.messages[entry.message]
            previous = newest.get(message.sender, message)
            if message.sent < previous.sent:
                # `sender_order` reports it.
                continue
            due = predecessors[message.name]
            if due is not None and due.sent > previous.sent:
                detail = f"n{entry.reader.node} got {message.name} without {due.name}"
                if message.sender in warned:
                    yield Held()
                elif _started_with_clock_set_back(history, message.sender):
                    yield Violation(entry.time, CLOCK_SET_BACK, detail)
                else:
                    yield Violation(entry.time, "gap", detail)
            newest[message.sender] = message
            warned.discard(message.sender)


@promise(Kind.SAFETY, Quote(Guide.AGENT, "Each member that is up gets the message"))
def message_content(history: History) -> Cases:
    """A message arrives with the content, topic and sender with which it was published."""
    for entry in history.all(Received):
        message = history.messages.get(entry.message)
        detail = f"n{entry.reader.node} got {entry.message}"
        if message is None:
            yield Violation(entry.time, "never published", detail)
        elif entry.checksum != message.checksum:
            yield Violation(entry.time, "wrong content", detail)
        elif entry.reader.topic != message.topic:
            yield Violation(entry.time, "wrong topic", detail)
        elif entry.sender != message.sender.node:
            yield Violation(entry.time, "wrong sender", detail)
        else:
            yield Held()


@promise(Kind.SAFETY, Quote(Guide.LIBRARY, "returns when two other members have the message"))
def publish_confirmation(history: History) -> Cases:
    """A publish request fails if no packet can leave the host until it returns."""
    for message in history.messages.values():
        if not _was_isolated(history, message):
            continue
        if not message.confirmed:
            yield Held()
            continue
        node = message.sender.node
        times = (message.sent, message.returned + EVENT_DELAY)
        had_peers = all(history.peers_at(node, time) for time in times)
        cause = "the sender saw other members" if had_peers else SENDER_ALONE
        yield Violation(message.sent, cause, f"{message.name} was confirmed on an isolated host")


@promise(
    Kind.TIMING,
    Quote(Guide.LIBRARY, "| cut off or frozen | what was sent in the last 60 s arrives late"),
)
def catch_up(history: History) -> Cases:
    """After one fault that is shorter than a minute and ends no process, no message is missing."""
    faults = [Fault.PARTITION, Fault.PARTIAL, Fault.FREEZE, Fault.LOSS]
    faults += [Fault.ADDRESS, Fault.CLOCK, Fault.ROTATE]
    for round_ in history.single_fault_rounds(*faults):
        for delivery in deliveries(history, round_.start, round_.end):
            if delivery.received < NEVER:
                yield Held()
            else:
                detail = f"n{delivery.node} did not get {delivery.message.name}"
                yield Violation(delivery.message.sent, round_.describe(), detail)


def _cause_of_loss(history: History, round_: Round, delivery: Delivery) -> str:
    message = delivery.message
    if all(history.stopped(holder) < round_.end for holder in message.holders):
        return SENDER_ENDED if len(message.holders) == 1 else HOLDERS_ENDED
    joined = history.joined(history.process_at(delivery.node, message.sent))
    if message.sent < joined:
        return JOINED_LATER
    if message.sent < joined + NEWCOMER_SECONDS:
        if message.sender.node not in history.peers_at(delivery.node, message.sent):
            return JUST_JOINED
    return "running members have the message"


def _streams(history: History) -> Iterator[list[ReaderEntry]]:
    """Yields what each reader of ordinary messages got from each run of its agent."""
    for reader in history.readers(CACHE):
        for _, entries in groupby(history.seen_by(reader), key=lambda entry: entry.run):
            yield list(entries)


def _confirmed_predecessors(history: History) -> dict[str, Message | None]:
    """Maps each message to the last confirmed ordinary message of its sender before it."""
    predecessors = {}
    last_confirmed: dict[Process, Message] = {}
    for message in history.messages.values():
        predecessors[message.name] = last_confirmed.get(message.sender)
        if message.topic == CACHE and message.confirmed:
            last_confirmed[message.sender] = message
    return predecessors


def _started_with_clock_set_back(history: History, process: Process) -> bool:
    """Returns whether the process started earlier than one before it, by its host's clock."""
    starts = []
    for run in range(1, process.run + 1):
        started = history.started(Process(process.node, run))
        offset = 0
        for change in history.all(ClockSet):
            if change.node == process.node and change.time <= started:
                offset = change.offset_seconds
        starts.append(started + offset)
    return starts[-1] < max(starts)


def _was_isolated(history: History, message: Message) -> bool:
    """Returns whether the sender's packets were all dropped during the whole publish request."""
    earlier = [links for links in history.all(LinksChanged) if links.time < message.sent]
    if not earlier or message.returned == NEVER:
        return False
    links = earlier[-1]
    if any(links.time < change.time < message.returned for change in history.all(LinksChanging)):
        return False
    sender = message.sender.node
    return all(Link(sender, node) in links.blocked for node in history.nodes if node != sender)
