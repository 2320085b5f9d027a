"""What a promise consists of, and what its checker yields."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from history.index import History

REPOSITORY = Path(__file__).resolve().parents[3]
GUARANTEES = "crates/chisme-book/src/explanation/guarantees.md"


@dataclass(frozen=True)
class Quote:
    """A sentence of the guarantees page."""

    text: str

    def is_on_page(self) -> bool:
        """Compares word for word. Line breaks do not matter."""
        page = (REPOSITORY / GUARANTEES).read_text(encoding="utf-8")
        return " ".join(self.text.split()) in " ".join(page.split())


class Kind(Enum):
    # Must hold on any machine, under any load.
    SAFETY = "safety"
    # Has a deadline, which a machine that starves the agents can make them miss.
    TIMING = "timing"


@dataclass(frozen=True)
class Held:
    """A case that put the promise to the test, and in which it held."""


@dataclass(frozen=True)
class Violation:
    time: float
    # The same text for all violations of one kind. Known misses refer to it.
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
