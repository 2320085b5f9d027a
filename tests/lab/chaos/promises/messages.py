"""Promises about publishing and delivering messages."""

from collections import defaultdict
from collections.abc import Iterator

from chaos.history.deliveries import Delivery, deliveries
from chaos.history.entries import (
    CACHE,
    EVENTS,
    Fault,
    Link,
    LinksChanged,
    LinksChanging,
    MemberEvent,
    Missed,
    Outcome,
    PoweredOff,
    Process,
    Published,
    Reader,
    ReaderEntry,
    Received,
    Started,
)
from chaos.history.index import NEVER, History, Message
from chaos.promises.promise import Cases, Held, Kind, Quote, Violation, promise

SEPARATE_CLUSTERS = Quote(
    "Nodes that formed their own cluster are a separate cluster until the two meet. Their readers"
    " may hear nothing of a sender that has stopped by then."
)
WITHOUT_PEERS = Quote(
    "Without peers, `publish` succeeds, unless a peer went down within the last minute without"
    " having exited."
)
MISSING_PEER_SECONDS = 60
# How long a reader may lag behind its agent, in seconds.
READ_DELAY = 1
ORDER = Quote(
    "Messages from one sender arrive in order and at most once, with `Missed` before any gap."
)


@promise(
    Kind.SAFETY,
    Quote(
        "If `publish` succeeds, every reader gets the message, or gets `Missed` after the message"
        " was published."
    ),
    Quote("The reader must have subscribed before and keep running."),
    Quote("While a partition lasts, a cache may be stale"),
    SEPARATE_CLUSTERS,
    Quote("A message that a node publishes without peers may reach nobody else if that node stops"),
)
def no_silent_loss(history: History) -> Cases:
    """Each reader gets each confirmed message, or a `missed` after the message was sent.

    The `missed` must arrive by the next checkpoint at which the cluster is not partitioned. A later
    `missed` does not count, because it has a different cause.
    """
    for delivery, deadline in _due_deliveries(history):
        message = delivery.message
        reader = history.process_at(delivery.reader.node, deadline)
        if delivery.received < NEVER or delivery.missed <= deadline:
            yield Held()
        elif _ended_alone(history, message):
            continue
        elif not _ended_in_other_cluster(history, message.sender, reader):
            detail = f"{delivery.reader.describe()} got neither {message.name} nor missed"
            yield Violation(message.sent, "lost", detail)


@promise(
    Kind.TIMING,
    Quote("A reader also gets `Missed` when a lost message cannot be repaired within 3 s"),
)
def timely_delivery(history: History) -> Cases:
    """Each message, or a `missed` event, arrives within the 25 s that the checkpoint waits."""
    for delivery, deadline in _due_deliveries(history):
        if delivery.settled <= deadline:
            yield Held()
        elif delivery.received < NEVER:
            delay = f"{delivery.received - deadline:.0f} s after the checkpoint"
            detail = f"{delivery.reader.describe()} got {delivery.message.name} {delay}"
            yield Violation(delivery.message.sent, "late", detail)


@promise(Kind.SAFETY, ORDER)
def sender_order(history: History) -> Cases:
    """A node's messages arrive at most once, in the order in which they were published.

    The check starts over when the reader's agent restarts, because a new process may receive
    earlier messages.
    """
    for stream in _streams(history):
        newest: dict[int, Message] = {}
        seen = set()
        for entry in stream:
            if not isinstance(entry, Received) or entry.message not in history.messages:
                continue
            message = history.messages[entry.message]
            previous = newest.get(message.sender.node, message)
            detail = f"{entry.reader.describe()} got {message.name} after {previous.name}"
            if message.name in seen:
                yield Violation(entry.time, "delivered twice", detail)
            elif message.sent >= previous.sent:
                newest[message.sender.node] = message
                yield Held()
            elif message.sender == previous.sender:
                yield Violation(entry.time, "out of order", detail)
            else:
                yield Violation(entry.time, "out of order across a restart", detail)
            seen.add(message.name)


@promise(
    Kind.SAFETY,
    ORDER,
    Quote(
        "This holds across restarts of the sender, if the reader's node knew the earlier process."
    ),
)
def missed_before_gap(history: History) -> Cases:
    """A reader gets `missed` before any gap in a sender's confirmed messages."""
    predecessors = _confirmed_predecessors(history)
    for stream in _streams(history):
        reader = Process(stream[0].reader.node, stream[0].run)
        # For each sender, `newest` holds the send time of the latest message received, and `warned`
        # holds the time of the last `missed` event since that message arrived.
        newest: dict[int, float] = defaultdict(lambda: -NEVER)
        warned: dict[int, float] = {}
        for entry in stream:
            if isinstance(entry, Missed):
                warned = dict.fromkeys(history.nodes, entry.time)
            if not isinstance(entry, Received) or entry.message not in history.messages:
                continue
            message = history.messages[entry.message]
            node = message.sender.node
            if message.sent <= newest[node]:
                # Duplicates and reordering are reported by `sender_order`.
                continue
            due = predecessors[message.name]
            # Look up each sender only once, because a new reader skips thousands of messages.
            unknown = None
            while due is not None and due.sent > newest[node]:
                if due.sender != unknown and _is_known(history, due, message, reader, entry.time):
                    break
                unknown = due.sender
                due = predecessors[due.name]
            missed = warned.pop(node, -NEVER)
            if due is not None and due.sent > newest[node]:
                if missed >= due.sent:
                    yield Held()
                else:
                    detail = f"{entry.reader.describe()} got {message.name} without {due.name}"
                    yield Violation(entry.time, "gap", detail)
            newest[node] = message.sent


@promise(Kind.SAFETY, Quote("A message arrives with its content, topic and sender unchanged."))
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


@promise(
    Kind.SAFETY,
    Quote(
        "`publish` succeeds only after another member has the message, unless the node has no"
        " peers."
    ),
    WITHOUT_PEERS,
)
def publish_confirmation(history: History) -> Cases:
    """A publish fails if the sender's host is isolated for the whole request.

    An agent is exempt if it has become a cluster of one, or if it may consider itself the first
    node of a new cluster. In the lab, that happens after a power loss erases its saved peers, or
    if they had all left before it restarted.
    """
    for message in history.messages.values():
        if not _was_isolated(history, message):
            continue
        if not message.confirmed:
            yield Held()
        elif _may_be_first(history, message.sender, message.sent):
            continue
        elif not _is_cluster_of_one(history, message.sender, message.returned):
            detail = f"{message.name} was confirmed on an isolated host"
            yield Violation(message.sent, "confirmed by nobody", detail)


@promise(
    Kind.SAFETY,
    Quote("If `PublishError::may_have_been_delivered` is false, no reader gets the message."),
)
def publish_error(history: History) -> Cases:
    """A publish error says that the message either was not sent or may have been delivered.

    No reader receives a message that was reported as not sent.
    """
    receivers = {entry.message: entry.reader for entry in history.all(Received)}
    for answer in history.all(Published):
        if answer.outcome is Outcome.OTHER_ERROR:
            yield Violation(answer.time, "unclear error", f"{answer.message}: {answer.error}")
        if answer.outcome is not Outcome.NOT_SENT:
            continue
        if answer.message in receivers:
            detail = f"{receivers[answer.message].describe()} got {answer.message}"
            yield Violation(answer.time, "not sent, but delivered", detail)
        else:
            yield Held()


@promise(
    Kind.TIMING,
    Quote(
        "After a partition or freeze shorter than 60 s, readers receive the messages themselves."
    ),
    Quote("No process may stop meanwhile"),
)
def catch_up(history: History) -> Cases:
    """No message is lost to a single fault that lasts under a minute and stops no process.

    Packet loss is excluded: a node gives up on a lost message after 3 s, and under packet loss the
    retransmission can take longer. The `missed_per_loss_round` figure tracks that case.
    """
    faults = [Fault.PARTITION, Fault.PARTIAL, Fault.FREEZE]
    faults += [Fault.ADDRESS, Fault.CLOCK, Fault.ROTATE]
    for round_ in history.single_fault_rounds(*faults):
        for delivery in deliveries(history, round_.start, round_.end):
            if delivery.received < NEVER:
                yield Held()
            else:
                detail = f"{delivery.reader.describe()} did not get {delivery.message.name}"
                yield Violation(delivery.message.sent, round_.describe(), detail)


def _due_deliveries(history: History) -> Iterator[tuple[Delivery, float]]:
    """Yields each delivery with its deadline, which is the time of the next checkpoint at which
    every agent saw all members.
    """
    since = -NEVER
    for round_ in history.healed_rounds():
        for delivery in deliveries(history, since, round_.end):
            yield delivery, round_.end
        since = round_.end


def _ended_in_other_cluster(history: History, sender: Process, reader: Process) -> bool:
    """Returns whether the sender stopped before its cluster merged with the reader's.

    Processes that have met, directly or transitively, are in one cluster, even during a partition.
    """
    ended = history.stopped(sender)
    if ended == NEVER or not history.processes_met(reader, ended):
        return False
    cluster = {reader}
    groups = []
    for started in history.all(Started):
        groups.append({started.process} | history.processes_met(started.process, ended))
    while joining := [group for group in groups if group & cluster and group - cluster]:
        cluster.update(*joining)
    return sender not in cluster


def _ended_alone(history: History, message: Message) -> bool:
    """Returns whether the sender had no peers from this message until it stopped."""
    node = message.sender.node
    ended = history.stopped(message.sender)
    since = min(message.returned + READ_DELAY, ended)
    if ended == NEVER or history.peers_at(node, since):
        return False
    events = [entry for entry in history.all(MemberEvent) if entry.reader == Reader(node, EVENTS)]
    return not any(event.kind == "up" and since < event.time < ended for event in events)


def _is_known(history: History, due: Message, got: Message, reader: Process, time: float) -> bool:
    """Returns whether the reader knew the sender of `due` by the time it received `got`."""
    return due.sender == got.sender or due.sender in history.processes_met(reader, time)


def _may_be_first(history: History, process: Process, time: float) -> bool:
    """Returns whether the host has had no peers since it lost power, or since they all left."""
    losses = [lost.time for lost in history.all(PoweredOff) if lost.node == process.node]
    for run in range(process.run, 0, -1):
        current = Process(process.node, run)
        if history.processes_met(current, time):
            return current != process and _have_all_peers_left(history, current)
        previous_start = history.started(Process(process.node, run - 1)) if run > 1 else 0
        if any(previous_start < lost < history.started(current) for lost in losses):
            return True
    return False


def _have_all_peers_left(history: History, process: Process) -> bool:
    """Returns whether the process had seen each of its peers leave when it stopped."""
    peers = {peer.node for peer in history.processes_met(process, NEVER)}
    left = set()
    for entry in history.seen_by(Reader(process.node, EVENTS)):
        if isinstance(entry, MemberEvent) and entry.run == process.run:
            if entry.kind == "left":
                left.add(entry.peer)
            elif entry.kind == "up":
                left.discard(entry.peer)
    return peers <= left


def _is_cluster_of_one(history: History, process: Process, time: float) -> bool:
    """Returns whether the process had peers, and each of them has left, has exited, or has been
    down for a minute.
    """
    # The short-lived members of an old cluster have all stopped before the first fault.
    peers = [peer for peer in history.processes_met(process, time) if peer.node in history.nodes]
    down_since = {}
    for entry in history.seen_by(Reader(process.node, EVENTS)):
        if isinstance(entry, MemberEvent) and entry.run == process.run and entry.time <= time:
            if entry.kind in ("up", "down"):
                down_since[entry.peer] = entry.time if entry.kind == "down" else NEVER
    # Only the latest process of each node counts, because it has replaced the earlier ones.
    latest = {peer.node: peer for peer in sorted(peers, key=lambda peer: peer.run)}
    for peer in latest.values():
        down_for = time - down_since.get(peer.node, NEVER)
        if down_for < MISSING_PEER_SECONDS - READ_DELAY and not _has_exited(history, peer, time):
            return False
    return bool(peers)


def _has_exited(history: History, process: Process, time: float) -> bool:
    """Returns whether the process has stopped by `time`, on a host that is running."""
    if history.stopped(process) >= time:
        return False
    if history.process_at(process.node, time) != process:
        return True
    losses = [lost.time for lost in history.all(PoweredOff) if lost.node == process.node]
    return not any(history.started(process) < lost < time for lost in losses)


def _streams(history: History) -> Iterator[list[ReaderEntry]]:
    """Yields each message reader's entries, split at restarts of its agent."""
    for reader in history.readers(CACHE):
        yield from history.seen_by_run(reader)


def _confirmed_predecessors(history: History) -> dict[str, Message | None]:
    """Maps each message to the previous confirmed message from the same node."""
    predecessors = {}
    last_confirmed: dict[int, Message] = {}
    for message in history.messages.values():
        predecessors[message.name] = last_confirmed.get(message.sender.node)
        if message.confirmed:
            last_confirmed[message.sender.node] = message
    return predecessors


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
