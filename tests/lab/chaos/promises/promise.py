"""The types that define a promise and its checker's results."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from chaos.history.index import History

REPOSITORY = Path(__file__).resolve().parents[4]
GUARANTEES = "crates/chisme-book/src/reference/guarantees.md"


@dataclass(frozen=True)
class Quote:
    """A sentence quoted from the guarantees page."""

    text: str

    def is_on_page(self) -> bool:
        """Returns whether the page contains this exact text, ignoring line breaks."""
        page = (REPOSITORY / GUARANTEES).read_text(encoding="utf-8")
        return " ".join(self.text.split()) in " ".join(page.split())


class Kind(Enum):
    # Must hold on any machine, under any load.
    SAFETY = "safety"
    # Has a deadline, which agents may miss on an overloaded machine.
    TIMING = "timing"


@dataclass(frozen=True)
class Held:
    """A case in which the promise was exercised and held."""


@dataclass(frozen=True)
class Violation:
    time: float
    # Groups violations of the same kind in the report.
    cause: str
    detail: str


Cases = Iterator[Held | Violation]
Checker = Callable[[History], Cases]


@dataclass(frozen=True)
class Promise:
    name: str
    kind: Kind
    quotes: tuple[Quote, ...]
    check: Checker


def promise(kind: Kind, *quotes: Quote) -> Callable[[Checker], Promise]:
    """Turns a checker into a promise of the same name.

    The checker yields one result for each case that exercises the promise. If it yields nothing,
    the promise is reported as not exercised.
    """
    return lambda checker: Promise(checker.__name__, kind, quotes, checker)
