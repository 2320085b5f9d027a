"""Parses the output of the leader program (`leader.rs`) into leadership terms."""

from collections.abc import Iterable
from dataclasses import dataclass

# A longer gap between two leadership checks means that the process was stalled, and ends the term.
MAX_PAUSE_SECONDS = 0.25


@dataclass
class Term:
    """Proven leadership in monotonic time, from after the first "yes" check to before the last."""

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
