"""The promises that chisme is known to break.

A known miss is reported, but does not fail the run. It covers one cause only, so the same promise
still fails the run if it breaks in another way. Delete an entry when its bug is fixed.
"""

from dataclasses import dataclass

from promises import latest, messages, operations
from promises.promise import Promise


@dataclass(frozen=True)
class KnownMiss:
    promise: Promise
    cause: str
    what_goes_wrong: str


KNOWN_MISSES = [
    KnownMiss(
        messages.publish_confirmation,
        messages.SENDER_ALONE,
        "An agent that has declared all other members down, or has not met them yet, confirms a"
        " message although no other member has it.",
    ),
    KnownMiss(
        messages.no_silent_loss,
        messages.SENDER_ENDED,
        "An isolated agent confirms a message and restarts before the network heals. No member"
        " learns that the message existed, so no reader gets `missed`.",
    ),
    KnownMiss(
        messages.no_silent_loss,
        messages.HOLDERS_ENDED,
        "All agents that have a message restart while a reader's agent is cut off or frozen. The"
        " sequence numbers are lost with them, so the reader gets no `missed`.",
    ),
    KnownMiss(
        messages.no_silent_loss,
        messages.JOINED_LATER,
        "An agent starts while it is cut off, and its reader refills the cache. When the agent"
        " joins, it skips messages that were sent meanwhile without a `missed`, so the cache stays"
        " wrong.",
    ),
    KnownMiss(
        messages.no_silent_loss,
        messages.JUST_JOINED,
        "Agents restart together and first form separate groups. When the groups meet, an agent"
        " skips earlier messages of the other group without a `missed`.",
    ),
    KnownMiss(
        messages.sender_order,
        messages.CLOCK_SET_BACK,
        "The agent starts with an older session than its predecessor, and takes a new session when"
        " it joins. Messages are only ordered within a session.",
    ),
    KnownMiss(
        latest.latest_replaces,
        latest.WRITER_LACKED_WINNER,
        "The version of a latest message is one above the highest that its writer knows. A writer"
        " that was cut off, frozen or restarted knows too low a version, so an older message wins.",
    ),
    KnownMiss(
        operations.single_leader,
        operations.LEADER_RESTARTED,
        "A node counts a majority before it has learned of an older instance that has just started,"
        " so both lead until its record arrives. The guide calls the rule a hint, but does not"
        " mention this case.",
    ),
]
