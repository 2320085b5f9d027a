"""Judges histories: applies each promise's checker and groups the violations by cause."""

from collections import defaultdict
from dataclasses import dataclass
from enum import Enum

from chaos.history.index import History
from chaos.promises import all_promises
from chaos.promises.promise import Promise, Violation


class Status(Enum):
    HELD = "held"
    NOT_EXERCISED = "not exercised"
    BROKEN = "BROKEN"


@dataclass(frozen=True)
class Example:
    seed: int
    violation: Violation


@dataclass(frozen=True)
class Finding:
    """All violations of one promise that have the same cause."""

    cause: str
    examples: list[Example]


@dataclass(frozen=True)
class Verdict:
    promise: Promise
    cases: int
    findings: list[Finding]

    @property
    def status(self) -> Status:
        if self.findings:
            return Status.BROKEN
        return Status.HELD if self.cases else Status.NOT_EXERCISED


def judge(histories: list[History]) -> list[Verdict]:
    return [judge_promise(promise, histories) for promise in all_promises()]


def judge_promise(promise: Promise, histories: list[History]) -> Verdict:
    cases = 0
    by_cause = defaultdict(list)
    for history in histories:
        for case in promise.check(history):
            cases += 1
            if isinstance(case, Violation):
                by_cause[case.cause].append(Example(history.seed, case))
    findings = [Finding(cause, examples) for cause, examples in by_cause.items()]
    return Verdict(promise, cases, findings)


def has_passed(verdicts: list[Verdict]) -> bool:
    return all(verdict.status is not Status.BROKEN for verdict in verdicts)


def not_exercised(verdicts: list[Verdict]) -> list[str]:
    return [verdict.promise.name for verdict in verdicts if verdict.status is Status.NOT_EXERCISED]
