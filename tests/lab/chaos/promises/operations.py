"""Promises about restarts, key rotation, leader election and resources."""

import math
import re
from signal import SIGKILL

from chaos.history.entries import (
    Exited,
    Fault,
    InMaintenance,
    Job,
    Led,
    Panicked,
    RecordRead,
    Rotated,
    Usage,
)
from chaos.history.index import History, Round
from chaos.promises.detection import check_nobody_down
from chaos.promises.promise import Cases, Held, Kind, Quote, Violation, promise

LEADER_RESTARTED = "one of the two leaders had started in the same round"

# The job's --stop-timeout, the handover, and the start of the successor's Python.
SWITCHOVER_SECONDS = 2

MAX_DESCRIPTORS = 250
# The memory and log limits are several times what a debug build needs, so they only catch leaks and
# log floods.
MAX_RESIDENT_KIB = 40 * 1024
MAX_LOG_BYTES_PER_MINUTE = 100_000


@promise(
    Kind.SAFETY,
    Quote("Tags and services that were set at run time survive an agent restart."),
)
def record_survives_restart(history: History) -> Cases:
    """An agent keeps its last confirmed record, unless an unconfirmed change took effect."""
    for read in history.all(RecordRead):
        if read.found not in read.allowed:
            detail = f"n{read.process.node} has {read.found} instead of {read.allowed[0]}"
            yield Violation(read.time, "lost", detail)
        elif read.process.run > 1:
            yield Held()


@promise(
    Kind.SAFETY,
    Quote("Without other faults, `chisme keys rotate` succeeds and no member is reported down."),
    Quote("Exit status 0 means that every member known to the agent accepts only the new key."),
    Quote("Otherwise the command names the missing members and exits with status 1."),
)
def key_rotation(history: History) -> Cases:
    """A rotation either leaves all members with only the new key, or names the missing members.

    Without other faults, the command succeeds and no member is reported down.
    """
    yield from check_nobody_down(history, Fault.ROTATE)
    for round_ in history.rounds:
        for rotation in history.during(round_, Rotated):
            if rotation.status == 0:
                yield _check_success(round_, rotation)
            else:
                yield _check_failure(history, round_, rotation)


@promise(Kind.SAFETY, Quote("A leader stops before its successor begins."))
def single_leader(history: History) -> Cases:
    """No two nodes have overlapping leadership terms in the same job."""
    for job in Job:
        yield from _check_terms(history, [term for term in history.all(Led) if term.job is job])


@promise(
    Kind.TIMING,
    Quote("A host that is in maintenance or fails a node check hands its jobs over."),
)
def maintenance_moves_job(history: History) -> Cases:
    """Soon after the leader's host enters maintenance, only other hosts run the program."""
    terms = [term for term in history.all(Led) if term.job is Job.COMMAND]
    for round_ in history.single_fault_rounds(Fault.MAINTENANCE):
        for out in history.during(round_, InMaintenance):
            moved = out.since + SWITCHOVER_SECONDS
            working = {term.node for term in terms if term.until > moved and term.time < out.time}
            if out.node in working:
                yield Violation(moved, "stayed", f"n{out.node} works in maintenance")
            elif not working:
                yield Violation(moved, "no successor", f"nobody took over from n{out.node}")
            else:
                yield Held()


def _check_terms(history: History, terms: list[Led]) -> Cases:
    last_terms: dict[int, Led] = {}
    previous = None
    for term in terms:
        rivals = [other for other in last_terms.values() if other.node != term.node]
        rival = max(rivals, key=lambda other: other.until, default=None)
        if rival is not None and rival.until > term.time:
            overlap = min(rival.until, term.until) - term.time
            detail = f"n{rival.node} and n{term.node} both led for {overlap:.3f} s"
            yield Violation(term.time, _cause_of_overlap(history, rival, term), detail)
        elif previous is not None and previous.node != term.node:
            yield Held()
        last_terms[term.node] = term
        previous = term


@promise(
    Kind.SAFETY,
    Quote("Under faults, an agent does not exit, panic, or leak memory or file descriptors."),
    Quote("allows 40 MiB and fewer than 250 descriptors"),
)
def agent_stays_healthy(history: History) -> Cases:
    """No agent exits unexpectedly, panics, leaks memory or descriptors, or floods its log."""
    for exited in history.all(Exited):
        if not exited.was_stopped or exited.status not in (0, -SIGKILL):
            detail = f"n{exited.process.node} exited with status {exited.status}"
            yield Violation(exited.time, "exit", detail)
    for panic in history.all(Panicked):
        yield Violation(panic.time, "panic", f"n{panic.node}: {panic.log_line}")
    for usage in history.all(Usage):
        if usage.resident_kib >= MAX_RESIDENT_KIB:
            yield Violation(usage.time, "memory", f"n{usage.node} has {usage.resident_kib} KiB")
        elif usage.descriptors >= MAX_DESCRIPTORS:
            yield Violation(usage.time, "descriptors", f"n{usage.node} has {usage.descriptors}")
        elif usage.log_bytes >= MAX_LOG_BYTES_PER_MINUTE * (1 + usage.time / 60):
            yield Violation(usage.time, "log", f"n{usage.node} has logged {usage.log_bytes} bytes")
        else:
            yield Held()


def _cause_of_overlap(history: History, rival: Led, term: Led) -> str:
    round_starts = [round_.start for round_ in history.rounds if round_.start < term.time]
    round_start = max(round_starts, default=-math.inf)
    for node in (rival.node, term.node):
        if history.started(history.process_at(node, term.time)) > round_start:
            return LEADER_RESTARTED
    return "two leaders that knew each other"


def _check_success(round_: Round, rotation: Rotated) -> Held | Violation:
    all_keys = round_.checkpoint.state.keys()
    new = all_keys.get(rotation.process.node)
    if new is None:
        return Violation(rotation.time, "no keys", f"n{rotation.process.node} does not answer")
    for node, keys in all_keys.items():
        detail = f"n{node}, after: {_last_line(rotation)}"
        if keys.sealing != new.sealing:
            return Violation(rotation.time, "status 0, but a member is locked out", detail)
        if keys.cookie_file != new.cookie_file:
            return Violation(rotation.time, "status 0, but a member has not saved it", detail)
        if keys.accepted != [new.sealing]:
            return Violation(rotation.time, "status 0, but a member accepts other keys", detail)
    return Held()


def _check_failure(history: History, round_: Round, rotation: Rotated) -> Held | Violation:
    if round_.faults == [Fault.ROTATE]:
        return Violation(rotation.time, "failed without a fault", _last_line(rotation))
    if history.stopped(rotation.process) <= rotation.time:
        # The agent stopped during the rotation, so the command cannot name the missing members.
        return Held()
    named = {int(number) for number in re.findall(r"\bn(\d+)@", rotation.output)}
    if not named:
        return Violation(rotation.time, "failed, and named no member", _last_line(rotation))

    all_keys = round_.checkpoint.state.keys()
    own = all_keys.get(rotation.process.node)
    for node, keys in all_keys.items():
        if own is not None and keys.sealing not in own.accepted and node not in named:
            detail = f"n{node}, after: {_last_line(rotation)}"
            return Violation(rotation.time, "failed, and did not name a locked-out member", detail)
    return Held()


def _last_line(rotation: Rotated) -> str:
    return rotation.output.strip().rpartition("\n")[2]
