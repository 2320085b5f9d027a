"""Formats verdicts as a text report or as machine-readable figures."""

import statistics
from collections import Counter

from chaos.history.entries import CACHE, Fault, Reader, Rotated, Usage
from chaos.history.index import History, Round
from chaos.verdict import Finding, Status, Verdict

MAX_EXAMPLES = 3


def as_text(verdicts: list[Verdict], histories: list[History]) -> str:
    lines = []
    for verdict in verdicts:
        promise = verdict.promise
        row = f"{verdict.status.value:15}{promise.name:25}{promise.kind.value:8}"
        lines.append(f"{row}{verdict.cases:7} cases")
    for verdict in verdicts:
        if verdict.status is Status.BROKEN:
            lines += ["", *_explain(verdict)]
    return "\n".join([*lines, "", *_summarize(verdicts, histories)])


def as_figures(verdicts: list[Verdict], histories: list[History]) -> dict[str, float]:
    """Returns the run's figures, omitting any that have no samples."""
    statuses = Counter(verdict.status for verdict in verdicts)
    rounds = [round_ for history in histories for round_ in history.rounds]
    figures: dict[str, float] = {
        "promises": len(verdicts),
        "promises_held": statuses[Status.HELD],
        "promises_not_exercised": statuses[Status.NOT_EXERCISED],
        "promises_broken": statuses[Status.BROKEN],
        "rounds": len(rounds),
        "faults": sum(len(round_.faults) for round_ in rounds),
        "messages": sum(len(history.messages) for history in histories),
        "missed": _count_missed(histories),
        "key_rotations": sum(len(history.all(Rotated)) for history in histories),
    }
    missed_under_loss = []
    for history in histories:
        for round_ in history.single_fault_rounds(Fault.LOSS):
            missed_under_loss.append(_count_missed_in(history, round_))
    if missed_under_loss:
        figures["missed_per_loss_round"] = round(statistics.mean(missed_under_loss), 2)
    samples = [round_.checkpoint.seconds_to_agree for round_ in rounds if round_.faults]
    times = [seconds for seconds in samples if seconds is not None]
    if times:
        figures["median_seconds_to_agree"] = round(statistics.median(times), 2)
        figures["max_seconds_to_agree"] = round(max(times), 2)
    usages = [usage for history in histories for usage in history.all(Usage)]
    if usages:
        figures["max_resident_kib"] = max(usage.resident_kib for usage in usages)
        figures["max_descriptors"] = max(usage.descriptors for usage in usages)
    return figures


def _count_missed(histories: list[History]) -> int:
    count = 0
    for history in histories:
        count += sum(_count_missed_in(history, round_) for round_ in history.rounds)
    return count


def _count_missed_in(history: History, round_: Round) -> int:
    """Counts a round's `missed` events, using one reader per agent."""
    times = [time for node in history.nodes for time in history.missed_at(Reader(node, CACHE))]
    return sum(round_.contains(time) for time in times)


def _explain(verdict: Verdict) -> list[str]:
    lines = [f"{verdict.status.value}: {verdict.promise.name} ({verdict.promise.kind.value})"]
    for quote in verdict.promise.quotes:
        lines.append(f'  guarantees.md: "{quote.text}"')
    for finding in verdict.findings:
        lines += _explain_finding(finding)
    return lines


def _explain_finding(finding: Finding) -> list[str]:
    lines = [f"  {len(finding.examples)} x {finding.cause}"]
    for example in finding.examples[:MAX_EXAMPLES]:
        violation = example.violation
        lines.append(f"      seed {example.seed} at {violation.time:.1f} s: {violation.detail}")
    return lines


def _summarize(verdicts: list[Verdict], histories: list[History]) -> list[str]:
    rounds = [round_ for history in histories for round_ in history.rounds]
    faults = Counter(fault.value for round_ in rounds for fault in round_.faults)
    load = max((round_.checkpoint.load_average for round_ in rounds), default=0)
    statuses = Counter(verdict.status for verdict in verdicts)
    messages = sum(len(history.messages) for history in histories)
    return [
        "faults: " + ", ".join(f"{count} {name}" for name, count in sorted(faults.items())),
        f"{len(rounds)} rounds, load average up to {load:.1f}",
        f"{messages} messages, {_count_missed(histories)} missed events",
        "promises: " + ", ".join(f"{statuses[status]} {status.value.lower()}" for status in Status),
    ]
