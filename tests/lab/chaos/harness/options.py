"""The settings of a run, which the command line passes to the lab."""

from dataclasses import dataclass
from pathlib import Path

from chaos.history.entries import Fault

# If a run lasts at least this long and has all faults enabled, it must exercise every promise.
LONG_RUN_SECONDS = 600


@dataclass(frozen=True)
class Programs:
    """The programs under test."""

    chisme: Path
    # A different build for the even-numbered agents, to test mixed versions.
    old_chisme: Path | None
    leader: Path


@dataclass(frozen=True)
class Options:
    """The settings for one chaos test run. See `run chaos --help` for details."""

    seed: int
    seconds: float
    nodes: int | None
    faults: list[Fault]
    single_share: float
    spread: float
    spare: bool
    programs: Programs
    # Where the history and each host's logs and cookie are stored.
    folder: Path

    def drops_icmp(self) -> bool:
        return self.seed % 2 == 1

    def mixes_settings(self) -> bool:
        return self.seed % 3 == 1

    def is_old_cluster(self) -> bool:
        return self.seed % 4 in (1, 2) and self.seconds >= LONG_RUN_SECONDS

    def must_exercise_all(self) -> bool:
        has_all_faults = set(self.faults) == set(Fault) and 0 < self.single_share < 1
        return has_all_faults and self.seconds >= LONG_RUN_SECONDS
