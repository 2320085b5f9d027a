"""Promises about what a node offers and delivers while it is the only one left."""

from chaos.history.entries import CACHE, EVENTS, Alone, MemberEvent, Offered, Reader, Received
from chaos.history.index import NEVER, History, Message
from chaos.promises.messages import MISSING_PEER_SECONDS, READ_DELAY, WITHOUT_PEERS
from chaos.promises.promise import Cases, Held, Kind, Quote, Violation, promise


@promise(
    Kind.SAFETY,
    Quote(
        "An instance on a member that is down is offered only in the last view, and only if the"
        " query has no other instance to offer."
    ),
)
def survivor_fails_over(history: History) -> Cases:
    """Each answer has the survivor's own instance, and none on a member that it reported down."""
    for alone in history.all(Alone):
        downs = _downs(history, alone)
        for answer in _answers(history, alone):
            if answer.only is not None:
                continue
            down = {peer for peer, time in downs.items() if time < answer.asked}
            if alone.node not in answer.offered or down.intersection(answer.offered):
                detail = f"n{alone.node} offers {answer.offered}, and {sorted(down)} are down"
                yield Violation(answer.time, answer.interface, detail)
            elif down:
                yield Held()


@promise(Kind.SAFETY, Quote("An agent that is cut off serves its last view for `--stale-timeout`."))
def survivor_keeps_last_view(history: History) -> Cases:
    """A query that only a lost peer's instance matches returns that instance throughout."""
    for alone in history.all(Alone):
        for answer in _answers(history, alone):
            if answer.offered == [answer.only]:
                yield Held()
            elif answer.only is not None:
                detail = f"n{alone.node} offers {answer.offered} instead of [{answer.only}]"
                yield Violation(answer.time, answer.interface, detail)


@promise(
    Kind.TIMING,
    Quote("A node that has joined delivers its messages to its own subscribers"),
)
def survivor_delivers(history: History) -> Cases:
    """The survivor's own reader gets each message, whatever `publish` returns."""
    for alone in history.all(Alone):
        entries = history.seen_by(Reader(alone.node, CACHE))
        received = {entry.message: entry.time for entry in entries if isinstance(entry, Received)}
        for message in _messages(history, alone):
            if received.get(message.name, NEVER) <= message.returned + READ_DELAY:
                yield Held()
            else:
                detail = f"the reader of n{alone.node} did not get {message.name}"
                yield Violation(message.sent, "not delivered", detail)


@promise(Kind.SAFETY, WITHOUT_PEERS)
def survivor_publishes(history: History) -> Cases:
    """`publish` succeeds from a minute after the last Down. `publish_confirmation` checks that it
    fails until then.
    """
    for alone in history.all(Alone):
        if listed := history.peers_at(alone.node, alone.time):
            yield Violation(alone.time, "not down", f"n{alone.node} still lists n{min(listed)}")
            continue
        last_down = max(_downs(history, alone).values(), default=alone.since)
        for message in _messages(history, alone):
            if message.sent < last_down + MISSING_PEER_SECONDS:
                continue
            if message.confirmed:
                yield Held()
            else:
                yield Violation(message.sent, "fails", f"{message.name}: {message.outcome.value}")


def _downs(history: History, alone: Alone) -> dict[int, float]:
    """Returns when the survivor reported each peer down."""
    downs = {}
    for entry in history.seen_by(Reader(alone.node, EVENTS)):
        if not alone.since <= entry.time <= alone.time:
            continue
        match entry:
            case MemberEvent(kind="down", peer=int(peer)):
                downs[peer] = entry.time
    return downs


def _answers(history: History, alone: Alone) -> list[Offered]:
    return [answer for answer in history.all(Offered) if alone.since <= answer.asked <= alone.time]


def _messages(history: History, alone: Alone) -> list[Message]:
    own = [message for message in history.messages.values() if message.sender.node == alone.node]
    return [message for message in own if alone.since <= message.sent <= alone.time]
