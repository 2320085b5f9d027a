"""What became of each confirmed message at each node."""

from collections.abc import Iterator
from dataclasses import dataclass

from history.entries import CACHE, Missed, Reader, Received
from history.index import NEVER, History, Message


@dataclass(frozen=True)
class Delivery:
    """The fate of one message at the steady reader of one node."""

    message: Message
    node: int
    received: float
    # The first `missed` after the message was sent. A cache is cleared then, whoever is named.
    missed: float

    @property
    def settled(self) -> float:
        return min(self.received, self.missed)


def deliveries(history: History, since: float, until: float) -> Iterator[Delivery]:
    """Yields the deliveries of the confirmed ordinary messages that were sent in this period."""
    messages = []
    for message in history.messages.values():
        if message.topic == CACHE and message.confirmed and since <= message.sent <= until:
            messages.append(message)

    for node in history.nodes:
        received: dict[str, float] = {}
        missed = []
        for entry in history.seen_by(Reader(node, CACHE)):
            if isinstance(entry, Received):
                received.setdefault(entry.message, entry.time)
            elif isinstance(entry, Missed) and entry.time >= since:
                missed.append(entry.time)
        for message in messages:
            first_missed = next((time for time in missed if time >= message.sent), NEVER)
            yield Delivery(message, node, received.get(message.name, NEVER), first_missed)
