"""Each checker accepts a good history and rejects spoiled ones, and its quotes are current."""

import unittest

from history.entries import CACHE, Connection, Fault, Missed, Reader, Rotated, RunBegan
from history.index import History
from promises import all_promises, convergence, messages, operations
from promises.known_misses import KNOWN_MISSES
from promises.promise import Guide, Promise, Quote
from tests import spoilers
from tests.spoilers import SPOILERS
from tests.story import Story
from verdict import Status, has_passed, judge, judge_promise


def status(promise: Promise, story: Story) -> Status:
    return judge_promise(promise, [story.history()]).status


class Quotes(unittest.TestCase):
    def test_each_promise_is_still_in_its_guide(self) -> None:
        for promise in all_promises():
            self.assertTrue(promise.quotes, f"{promise.name} quotes no guide")
            for quote in promise.quotes:
                with self.subTest(promise.name):
                    problem = f'{quote.guide.value} no longer says "{quote.text}"'
                    self.assertTrue(quote.is_in_guide(), f"{problem}: update quote and checker")

    def test_invented_quote_is_not_found(self) -> None:
        self.assertFalse(Quote(Guide.README, "Messages travel faster than light.").is_in_guide())


class Checkers(unittest.TestCase):
    def test_good_stories_exercise_and_keep_all_promises(self) -> None:
        with_gap = Story(Fault.LEAVE)
        spoilers.message_is_lost(with_gap)
        for connection in Connection:
            with_gap.add(Missed(5, Reader(2, CACHE, connection), 1, "s1-2", sender=1))
        stories = [with_gap, *(Story(fault) for fault in Fault)]
        for verdict in judge([story.history() for story in stories]):
            with self.subTest(verdict.promise.name):
                self.assertEqual(verdict.status, Status.HELD, verdict.findings)

    def test_each_spoiler_breaks_its_promise(self) -> None:
        for spoiler in SPOILERS:
            with self.subTest(spoiler.promise.name, edit=spoiler.edit.__name__):
                story = Story(spoiler.fault)
                spoiler.edit(story)
                verdict = judge_promise(spoiler.promise, [story.history()])
                self.assertIn(spoiler.cause, [finding.cause for finding in verdict.findings])

    def test_each_promise_has_a_spoiler_that_fails_the_run(self) -> None:
        known = {(miss.promise, miss.cause) for miss in KNOWN_MISSES}
        failing = [item for item in SPOILERS if (item.promise, item.cause) not in known]
        covered = {spoiler.promise.name for spoiler in failing}
        self.assertEqual(covered, {promise.name for promise in all_promises()})

    def test_each_known_miss_has_a_spoiler(self) -> None:
        spoiled = {(spoiler.promise.name, spoiler.cause) for spoiler in SPOILERS}
        for miss in KNOWN_MISSES:
            self.assertIn((miss.promise.name, miss.cause), spoiled)

    def test_failed_rotation_may_lock_out_a_member_that_it_names(self) -> None:
        story = Story(Fault.LEAVE)
        spoilers.rotation_only_warns_of_lockout(story)
        story.change(story.find(Rotated), status=1)
        self.assertEqual(status(operations.key_rotation, story), Status.HELD)
        self.assertEqual(status(convergence.views_converge, story), Status.NOT_EXERCISED)


class Verdicts(unittest.TestCase):
    def test_run_without_rounds_exercises_nothing(self) -> None:
        for verdict in judge([History([RunBegan(0, seed=0, nodes=3)])]):
            self.assertEqual(verdict.status, Status.NOT_EXERCISED, verdict.promise.name)

    def test_known_miss_does_not_fail_the_run(self) -> None:
        story = Story(Fault.LEAVE)
        spoilers.lone_sender_confirms(story)
        verdict = judge_promise(messages.publish_confirmation, [story.history()])
        self.assertEqual(verdict.status, Status.KNOWN_MISS)
        self.assertTrue(has_passed([verdict]))

    def test_known_miss_does_not_hide_another_cause(self) -> None:
        known = Story(Fault.LEAVE)
        spoilers.lone_sender_confirms(known)
        new = Story(Fault.LEAVE)
        spoilers.isolated_sender_confirms(new)
        verdict = judge_promise(messages.publish_confirmation, [known.history(), new.history()])
        self.assertEqual(verdict.status, Status.BROKEN)
        self.assertFalse(has_passed([verdict]))
