"""Promises about latest messages, which replace the message before them."""

from history.entries import SETTINGS, Reader, Received
from history.index import History, Message, Round
from promises.convergence import check_agreement
from promises.promise import Cases, Guide, Held, Kind, Quote, Violation, promise

WRITER_LACKED_WINNER = "the writer had not received the older message"

# Messages that are published within so many seconds count as "at the same time".
CONCURRENT_SECONDS = 1


@promise(Kind.SAFETY, Quote(Guide.LIBRARY, "replaces the latest message of its topic."))
def latest_replaces(history: History) -> Cases:
    """At the checkpoint, the latest message is not older than a confirmed one that survived."""
    for round_ in history.healed_rounds():
        for topic in SETTINGS:
            written = _surviving_writes(history, round_, topic)
            if not written:
                continue
            newest = written[-1]
            name = round_.checkpoint.state.agents[0].latest.get(topic, "nothing")
            winner = history.messages.get(name)
            if winner is not None and newest.sent <= winner.returned + CONCURRENT_SECONDS:
                yield Held()
            else:
                detail = f"{topic} has {name}, although {newest.name} was published later"
                yield Violation(newest.sent, _cause_of_defeat(history, newest, winner), detail)


@promise(
    Kind.TIMING,
    Quote(
        Guide.LIBRARY,
        "Later subscribers and newcomers get it first. Of two at the same time one wins, the same"
        " everywhere",
    ),
)
def latest_converges(history: History) -> Cases:
    """At the checkpoint, new and old subscribers on all nodes have the same latest messages."""
    for round_ in history.healed_rounds():
        state = round_.checkpoint.state
        if any(agent.latest for agent in state.agents):
            yield check_agreement(round_, state.latest_mismatch())
        for agent in state.agents:
            for topic, name in agent.latest.items():
                last = _last_received(history, Reader(agent.node, topic), round_.end)
                if last == name:
                    yield Held()
                else:
                    detail = f"the reader of n{agent.node} has {last} instead of {name}"
                    yield Violation(round_.end, "a reader is behind its agent", detail)


def _surviving_writes(history: History, round_: Round, topic: str) -> list[Message]:
    """Returns the round's confirmed messages that some process still had at the checkpoint."""
    writes = []
    for message in history.messages.values():
        if message.topic != topic or not message.confirmed or not round_.contains(message.sent):
            continue
        if any(history.stopped(holder) > round_.end for holder in message.holders):
            writes.append(message)
    return writes


def _cause_of_defeat(history: History, message: Message, winner: Message | None) -> str:
    if winner is None:
        return "the topic has no latest message"
    for entry in history.seen_by(Reader(message.sender.node, message.topic)):
        if isinstance(entry, Received) and entry.message == winner.name:
            if entry.run == message.sender.run and entry.time < message.sent:
                return "the writer had received the older message"
    return WRITER_LACKED_WINNER


def _last_received(history: History, reader: Reader, until: float) -> str | None:
    last = None
    for entry in history.seen_by(reader):
        if isinstance(entry, Received) and entry.time <= until:
            last = entry.message
    return last
