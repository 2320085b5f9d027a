"""Tracks the delivery of each confirmed message to each reader."""

from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product

from chaos.history.entries import CACHE, Connection, Reader, Received
from chaos.history.index import NEVER, History, Message


@dataclass(frozen=True)
class Delivery:
    """The delivery outcome for one message and one reader."""

    message: Message
    reader: Reader
    received: float
    # The time of the first `missed` event after the publish request began.
    missed: float

    @property
    def settled(self) -> float:
        return min(self.received, self.missed)


def deliveries(history: History, since: float, until: float) -> Iterator[Delivery]:
    """Yields the deliveries of the confirmed messages sent between `since` and `until`.

    All readers subscribe before the first message, and outlive their agents.
    """
    messages = []
    for message in history.messages.values():
        if message.confirmed and since <= message.sent <= until:
            messages.append(message)

    for node, connection in product(history.nodes, Connection):
        reader = Reader(node, CACHE, connection)
        received: dict[str, float] = {}
        for entry in history.seen_by(reader):
            if isinstance(entry, Received):
                received.setdefault(entry.message, entry.time)
        missed = [*history.missed_at(reader), NEVER]
        for message in messages:
            first_missed = missed[bisect_left(missed, message.sent)]
            yield Delivery(message, reader, received.get(message.name, NEVER), first_missed)
