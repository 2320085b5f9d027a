"""Parses the output of the leader programs (`leader.rs`, `job.py`) into leadership terms."""

from collections.abc import Iterable
from dataclasses import dataclass

# The longest gap between two leadership checks in one term. A longer gap means that the process was
# stalled, so the term is treated as ended.
MAX_PAUSE_SECONDS = 0.25


@dataclass
class Term:
    """A period in which a node was certainly the leader, in monotonic time.

    It runs from the end of the first successful lease check to the start of the last one.
    """

    since: float
    until: float


def find_terms(log: Iterable[str]) -> list[Term]:
    terms = []
    current = None
    for line in log:
        match line.split():
            case ["yes", before, after]:
                if current is not None and float(after) - current.until < MAX_PAUSE_SECONDS:
                    current.until = float(before)
                else:
                    current = Term(since=float(after), until=float(before))
                    terms.append(current)
            case _:
                current = None
    return [term for term in terms if term.until > term.since]
