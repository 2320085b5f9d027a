"""Promises about what all agents report within 60 s after the faults have ended."""

from chaos.history.entries import Rotated
from chaos.history.index import History, Round
from chaos.promises.promise import Cases, Held, Kind, Quote, Violation, promise


@promise(
    Kind.TIMING,
    Quote(
        "Within 60 s after faults end, all running nodes list each other as alive, at their"
        " current addresses."
    ),
)
def views_converge(history: History) -> Cases:
    """Every agent joins the cluster and sees all members as alive at their current addresses."""
    for round_ in history.rounds:
        state = round_.checkpoint.state
        if state.is_split_by_keys() and history.during(round_, Rotated):
            # Leave a failed rotation to the `key_rotation` checker.
            continue
        yield check_agreement(round_, state.view_mismatch())


@promise(
    Kind.TIMING,
    Quote("After faults end, every node has each member's current tags and services within 60 s."),
)
def records_converge(history: History) -> Cases:
    """Every agent's view of a member's tags and services matches what that member confirmed."""
    for round_ in history.healed_rounds():
        yield check_agreement(round_, round_.checkpoint.state.record_mismatch())


@promise(
    Kind.TIMING,
    Quote(
        "Once views agree and all members reach each other, DNS returns the addresses of exactly"
        " the running instances."
    ),
)
def dns_converges(history: History) -> Cases:
    """Every agent's DNS answers list the addresses of all running instances and no others."""
    for round_ in history.healed_rounds():
        yield check_agreement(round_, round_.checkpoint.state.dns_mismatch())


@promise(
    Kind.TIMING,
    Quote(
        "A service is running if it is wanted to run, none of its checks fails, and there is no"
        " maintenance."
    ),
)
def statuses_follow_checks(history: History) -> Cases:
    """Every agent reports service statuses that match the checks, configuration and programs."""
    for round_ in history.healed_rounds():
        yield check_agreement(round_, round_.checkpoint.state.status_mismatch())


@promise(
    Kind.TIMING,
    Quote(
        "Under the same conditions, a blocking query with `passing` returns exactly the healthy"
        " instances."
    ),
)
def proxies_converge(history: History) -> Cases:
    """Each proxy's backends are exactly the healthy instances, and requests to them succeed."""
    for round_ in history.healed_rounds():
        yield check_agreement(round_, round_.checkpoint.state.backend_mismatch())


def check_agreement(round_: Round, mismatch: str | None) -> Held | Violation:
    if mismatch is None:
        return Held()
    return Violation(round_.end, f"after {round_.describe()}", mismatch)
