"""The promises that chisme is known to break.

A known miss is reported, but does not fail the run. It covers one cause only, so the same promise
still fails the run if it breaks in another way. Delete an entry when its bug is fixed.
"""

from dataclasses import dataclass

from promises.promise import Promise


@dataclass(frozen=True)
class KnownMiss:
    promise: Promise
    cause: str
    what_goes_wrong: str


KNOWN_MISSES: list[KnownMiss] = []
