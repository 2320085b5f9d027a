"""What a benchmark returns, and how it summarizes samples."""

import math
from dataclasses import dataclass, field


@dataclass
class Results:
    # Maps each figure's name to its value and unit.
    figures: dict[str, object] = field(default_factory=dict)
    # What went wrong, which fails the command. Most targets for speed are in .ci/benchmarks instead.
    missed: list[str] = field(default_factory=list)


def percentile(samples, percent):
    """Returns the nearest-rank percentile, which is always one of the samples."""
    ordered = sorted(samples)
    return ordered[math.ceil(len(ordered) * percent / 100) - 1]


def show_seconds(seconds):
    return f"{seconds:.3g} s"
