"""Turns the output of the leader program (`leader.rs`) into terms of leadership."""

from collections.abc import Iterable
from dataclasses import dataclass

# A longer pause between two evaluations means that the process did not run, so its term ends.
MAX_PAUSE_SECONDS = 0.25


@dataclass
class Term:
    """From the end of the first "yes" to the beginning of the last, on the monotonic clock."""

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
