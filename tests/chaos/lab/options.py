"""The settings of a run, which the command line passes to the lab."""

from dataclasses import dataclass
from pathlib import Path

from history.entries import Fault

# From this length on, a run with all faults must exercise every promise.
LONG_RUN_SECONDS = 600


@dataclass(frozen=True)
class Programs:
    """The programs under test."""

    chisme: Path
    # Another build, which every second agent runs.
    old_chisme: Path | None
    leader: Path


@dataclass(frozen=True)
class Options:
    """`run --help` describes these settings."""

    seed: int
    seconds: float
    nodes: int | None
    faults: list[Fault]
    single_share: float
    spread: float
    spare: bool
    programs: Programs
    # For the history, and the logs and cookies of the hosts.
    folder: Path

    def must_exercise_all(self) -> bool:
        has_all_faults = set(self.faults) == set(Fault) and 0 < self.single_share < 1
        return has_all_faults and self.seconds >= LONG_RUN_SECONDS
