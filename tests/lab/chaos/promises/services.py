"""Promises about an agent's services."""

from collections.abc import Iterator

from chaos.history.entries import (
    Called,
    Deregistering,
    OwnServices,
    PoweredOff,
    Recovering,
    Registered,
    Stopped,
    TakenOut,
)
from chaos.history.index import NEVER, History
from chaos.promises.promise import Cases, Held, Kind, Quote, Violation, promise

# A killed agent may lose the health check results from this many seconds before the kill.
UNSAVED_SECONDS = 3


@promise(
    Kind.SAFETY,
    Quote("An agent keeps each service, with its checks, across restarts and reloads."),
    Quote("A leaving agent withdraws its services until its next start."),
)
def services_are_kept(history: History) -> Cases:
    """An agent lists its configured and registered services, even in its first response."""
    for seen in _before_leave(history):
        if "conf" not in seen.statuses:
            yield Violation(seen.time, "configured", f"n{seen.process.node} has lost conf")
    for registered in history.all(Registered):
        end = _end(history, registered, Deregistering)
        for seen in _answers(history, registered.node, registered.time, end):
            if registered.service not in seen.statuses:
                detail = f"n{registered.node} has lost {registered.service}"
                yield Violation(seen.time, "registered", detail)
            elif history.started(seen.process) > registered.time:
                yield Held()


@promise(
    Kind.SAFETY,
    Quote(
        "A service that fails a check or is in maintenance stays out across restarts and reloads."
    ),
    Quote(
        "An agent that is killed may lose the probe results and TTL expiries of the last 3 s in"
        " which it ran"
    ),
)
def failed_service_stays_out(history: History) -> Cases:
    """A service that is failing or in maintenance is never listed as running or warning."""
    for out in history.all(TakenOut):
        if not out.is_confirmed and _was_killed_before_saving(history, out):
            continue
        for seen in _answers(history, out.node, out.time, _end(history, out, Recovering)):
            status = seen.statuses.get(out.service, "")
            if status.startswith(("running", "warning")):
                detail = f"n{out.node} lists {out.service} as {status}"
                yield Violation(seen.time, "healthy", detail)
            elif history.started(seen.process) > out.time:
                yield Held()


@promise(
    Kind.TIMING,
    Quote(
        "If the services keep running and their agent is back within 5 s, no request fails, and no"
        " service name stops resolving."
    ),
)
def restart_fails_no_request(history: History) -> Cases:
    """Each request succeeds that a client makes while all agents but its own restart."""
    for call in history.all(Called):
        if call.error:
            detail = f"a request from n{call.node} to n{call.target} failed: {call.error}"
            yield Violation(call.time, call.interface, detail)
        else:
            yield Held()


def _end(
    history: History, begin: Registered | TakenOut, kind: type[Deregistering | Recovering]
) -> float:
    """Returns the time of the service's next `kind` entry or the host's next power loss, whichever
    comes first.
    """
    ends = [entry.time for entry in history.all(PoweredOff) if entry.node == begin.node]
    for entry in history.all(kind):
        if (entry.node, entry.service) == (begin.node, begin.service):
            ends.append(entry.time)
    return min((time for time in ends if time >= begin.time), default=NEVER)


def _answers(history: History, node: int, since: float, until: float) -> Iterator[OwnServices]:
    for seen in _before_leave(history):
        if seen.process.node == node and since <= seen.asked and seen.time <= until:
            yield seen


def _before_leave(history: History) -> list[OwnServices]:
    return [seen for seen in history.all(OwnServices) if seen.time < history.stopped(seen.process)]


def _was_killed_before_saving(history: History, out: TakenOut) -> bool:
    for stopped in history.all(Stopped):
        if stopped.process.node != out.node or stopped.signal != "SIGKILL":
            continue
        # Allow a negative interval because the lab may log the result just after the kill.
        if -1 < history.running_time(out.node, out.time, stopped.time) < UNSAVED_SECONDS:
            return True
    return False
