"""Promises about the failure detector: who is reported down, and how soon."""

from itertools import pairwise

from chaos.history.entries import Connection, Fault, Frozen, LinksChanged, MemberEvent, Stopped
from chaos.history.index import History, Round
from chaos.promises.promise import Cases, Held, Kind, Quote, Violation, promise

# The deadline for detecting a process crash. Without lifelines, detection takes over 3 s, so the
# check fails if they stop working. The benchmarks measure the exact time.
CRASH_DETECTION_SECONDS = 1
DEAD_HOST_DETECTION_SECONDS = 12
LIFELINE_RETURN_SECONDS = 11


@promise(Kind.TIMING, Quote("A member that leaves gracefully is reported as left, not down."))
def leave_is_not_down(history: History) -> Cases:
    yield from check_nobody_down(history, Fault.TERMINATE)


@promise(Kind.TIMING, Quote("A process that freezes for up to 10 s is not reported down."))
def frozen_is_not_down(history: History) -> Cases:
    yield from check_nobody_down(history, Fault.FREEZE)


@promise(Kind.TIMING, Quote("At 30% packet loss, no running member is reported down."))
def loss_is_not_down(history: History) -> Cases:
    yield from check_nobody_down(history, Fault.LOSS)


@promise(Kind.TIMING, Quote("A jump of the system clock does not make a member down."))
def clock_jump_is_not_down(history: History) -> Cases:
    yield from check_nobody_down(history, Fault.CLOCK)


@promise(
    Kind.TIMING,
    Quote(
        "While the network works, crashes and freezes of some members do not get the other members"
        " reported down."
    ),
)
def bystander_is_not_down(history: History) -> Cases:
    """While the network is healthy, unaffected agents emit no `down` or `left` events for each
    other.
    """
    process_faults = {Fault.KILL, Fault.POWER_OFF, Fault.TERMINATE, Fault.FREEZE, Fault.CLOCK}
    for round_ in history.rounds:
        bystanders = set(history.nodes)
        bystanders -= {entry.process.node for entry in history.during(round_, Stopped)}
        bystanders -= {entry.node for entry in history.during(round_, Frozen)}
        if not process_faults.issuperset(round_.faults) or len(bystanders) < 2:
            continue
        lost = []
        for event in _events(history, round_, "down", "left"):
            if event.reader.node in bystanders and event.peer in bystanders:
                lost.append(event)
        yield _check_none(round_, lost)


@promise(
    Kind.TIMING,
    Quote("A crashed process is reported down by all members within 1 s."),
    Quote(
        "Lifelines need up to 11 s to return after a firewall, a partition or packet loss has"
        " blocked them. Until then, a crash may take as long as a dead host."
    ),
)
def crash_is_detected(history: History) -> Cases:
    """When an agent is killed, all other agents report it as down within a second."""
    for round_ in history.single_fault_rounds(Fault.KILL):
        if _follows_network_fault(history, history.during(round_, Stopped)[0]):
            yield _check_detection(history, round_, DEAD_HOST_DETECTION_SECONDS)
        else:
            yield _check_detection(history, round_, CRASH_DETECTION_SECONDS)


@promise(Kind.TIMING, Quote("A dead host is reported down by all members within 12 s."))
def dead_host_is_detected(history: History) -> Cases:
    for round_ in history.single_fault_rounds(Fault.POWER_OFF):
        yield _check_detection(history, round_, DEAD_HOST_DETECTION_SECONDS)


def _follows_network_fault(history: History, kill: Stopped) -> bool:
    """Returns whether a partition or packet loss has ended just before `kill`."""
    for before, after in pairwise(history.all(LinksChanged)):
        was_faulty = bool(before.blocked) or before.loss_percent > 0
        if was_faulty and 0 <= kill.time - after.time < LIFELINE_RETURN_SECONDS:
            return True
    return False


def _check_detection(history: History, round_: Round, seconds: float) -> Held | Violation:
    kill = history.during(round_, Stopped)[0]
    victim = kill.process.node
    unaware = set(history.nodes) - {victim}
    for event in _events(history, round_, "down"):
        if event.peer == victim and event.time < kill.time + seconds:
            unaware.discard(event.reader.node)
    if unaware:
        return Violation(kill.time, "slow", f"n{min(unaware)} did not report n{victim} in time")
    return Held()


def check_nobody_down(history: History, fault: Fault) -> Cases:
    """No agent reports a member down in a round whose only fault is `fault`."""
    for round_ in history.single_fault_rounds(fault):
        yield _check_none(round_, _events(history, round_, "down"))


def _events(history: History, round_: Round, *kinds: str) -> list[MemberEvent]:
    events = [event for event in history.during(round_, MemberEvent) if event.kind in kinds]
    return [event for event in events if event.reader.connection is Connection.STEADY]


def _check_none(round_: Round, events: list[MemberEvent]) -> Held | Violation:
    if not events:
        return Held()
    first = events[0]
    detail = f"n{first.reader.node} reports n{first.peer} {first.kind} ({len(events)} reports)"
    return Violation(first.time, f"during {round_.describe()}", detail)
