"""Each checker accepts a valid history, rejects mutated histories, and has up-to-date quotes."""

import unittest
from dataclasses import replace
from unittest.mock import patch

from history.entries import (
    Checkpoint,
    Fault,
    Frozen,
    MemberEvent,
    Missed,
    PowerLost,
    Process,
    Rotated,
    RoundBegan,
    RunBegan,
    Snapshot,
    Stopped,
    TakenOut,
    Thawed,
)
from history.index import History
from promises import all_promises, convergence, events, messages, missed, operations, services
from promises.known_misses import KNOWN_MISSES, KnownMiss
from promises.promise import GUARANTEES, Promise, Quote
from tests import spoilers
from tests.spoilers import SPOILERS
from tests.story import Story
from verdict import Status, has_passed, judge, judge_promise, not_exercised


def status(promise: Promise, story: Story) -> Status:
    return judge_promise(promise, [story.history()]).status


class Quotes(unittest.TestCase):
    def test_each_promise_is_on_the_guarantees_page(self) -> None:
        for promise in all_promises():
            self.assertTrue(promise.quotes, f"{promise.name} has no quote")
            for quote in promise.quotes:
                with self.subTest(promise.name):
                    problem = f'{GUARANTEES} no longer says "{quote.text}"'
                    self.assertTrue(quote.is_on_page(), f"{problem}: update quote and checker")

    def test_invented_quote_is_not_found(self) -> None:
        self.assertFalse(Quote("Messages travel faster than light.").is_on_page())


class Checkers(unittest.TestCase):
    def test_good_stories_exercise_and_keep_all_promises(self) -> None:
        with_gap = Story(Fault.LOSS)
        spoilers.message_is_lost(with_gap)
        with_gap.add_missed(5, node=2)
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


class Conditions(unittest.TestCase):
    """The checkers honour the exemptions on the guarantees page."""

    def test_message_is_due_when_the_partition_has_healed(self) -> None:
        story = Story(Fault.LEAVE)
        spoilers.message_is_lost(story)
        spoilers.member_is_missing(story)
        self.assertEqual(status(messages.no_silent_loss, story), Status.NOT_EXERCISED)

        (whole,) = Story(Fault.LEAVE).find(Checkpoint)
        story.add(RoundBegan(41, [Fault.CLOCK]), replace(whole, time=50))
        self.assertEqual(status(messages.no_silent_loss, story), Status.BROKEN)

    def test_message_may_be_lost_if_its_sender_stops_in_another_cluster(self) -> None:
        story = Story(Fault.LEAVE)
        spoilers.message_is_lost_with_its_sender(story)
        story.change(story.find(Snapshot, run=1), up=[1, 2], members_up=2)
        story.change(story.find(Snapshot, node=3, run=1), up=[3], members_up=1)
        self.assertEqual(status(messages.no_silent_loss, story), Status.HELD)

        story.remove(story.find(Stopped))
        self.assertEqual(status(messages.no_silent_loss, story), Status.BROKEN)

    def test_last_member_may_confirm_alone(self) -> None:
        story = Story(Fault.LEAVE)
        spoilers.isolated_sender_confirms(story)
        story.add(Stopped(14.5, Process(1, 1), "SIGTERM"), Stopped(14.5, Process(3, 2), "SIGTERM"))
        self.assertEqual(status(messages.publish_confirmation, story), Status.NOT_EXERCISED)

    def test_node_that_was_left_alone_may_get_missed(self) -> None:
        story = Story(Fault.LEAVE)
        spoilers.graceful_restart_causes_missed(story)
        story.change(story.find(MemberEvent, node=2, kind="left"), members_up=1)
        self.assertEqual(status(missed.no_needless_missed, story), Status.HELD)

    def test_only_a_recent_probe_result_may_be_lost_with_a_killed_agent(self) -> None:
        story = Story(Fault.KILL)
        spoilers.failing_service_runs_after_the_restart(story)
        story.change(story.find(Stopped), signal="SIGKILL")
        story.change(story.find(TakenOut), time=7.9)
        self.assertEqual(status(services.failed_service_stays_out, story), Status.BROKEN)
        story.change(story.find(TakenOut), time=8.1)
        self.assertEqual(status(services.failed_service_stays_out, story), Status.NOT_EXERCISED)
        story.change(story.find(TakenOut), is_confirmed=True)
        self.assertEqual(status(services.failed_service_stays_out, story), Status.BROKEN)

    def test_power_loss_ends_a_registration(self) -> None:
        story = Story(Fault.POWER)
        story.add(PowerLost(11, node=3))
        self.assertEqual(status(services.services_are_kept, story), Status.NOT_EXERCISED)

    def test_member_that_was_down_may_turn_out_to_have_left(self) -> None:
        story = Story(Fault.KILL)
        updated = story.find(MemberEvent, node=1, kind="updated")
        story.change(updated, kind="left", peer=3)
        story.remove(story.find(Missed, node=1, time=13))
        self.assertEqual(status(events.events_add_up, story), Status.HELD)
        self.assertEqual(status(missed.missed_when_in_doubt, story), Status.HELD)
        story.change(story.find(MemberEvent, node=1, kind="down"), kind="left")
        self.assertEqual(status(events.events_add_up, story), Status.BROKEN)

    def test_frozen_agent_may_send_missed_when_it_continues(self) -> None:
        story = Story(Fault.PARTITION)
        story.change(story.find(Missed, node=2, time=20), time=25)
        self.assertEqual(status(missed.missed_when_in_doubt, story), Status.BROKEN)

        story.add(Frozen(20.1, node=2), Thawed(24.9, node=2))
        self.assertEqual(status(missed.missed_when_in_doubt, story), Status.HELD)


EXAMPLE_MISS = KnownMiss(operations.single_leader, operations.LEADER_RESTARTED, "an example")


@patch("verdict.KNOWN_MISSES", [EXAMPLE_MISS])
class Verdicts(unittest.TestCase):
    def test_run_without_rounds_exercises_nothing(self) -> None:
        verdicts = judge([History([RunBegan(0, seed=0, nodes=3)])])
        self.assertEqual(not_exercised(verdicts), [promise.name for promise in all_promises()])

    def test_known_miss_does_not_fail_the_run(self) -> None:
        story = Story(Fault.LEAVE)
        spoilers.restarted_node_leads_too(story)
        verdict = judge_promise(operations.single_leader, [story.history()])
        self.assertEqual(verdict.status, Status.KNOWN_MISS)
        self.assertTrue(has_passed([verdict]))

    def test_known_miss_does_not_hide_another_cause(self) -> None:
        known = Story(Fault.LEAVE)
        spoilers.restarted_node_leads_too(known)
        new = Story(Fault.LEAVE)
        spoilers.terms_overlap(new)
        verdict = judge_promise(operations.single_leader, [known.history(), new.history()])
        self.assertEqual(verdict.status, Status.BROKEN)
        self.assertFalse(has_passed([verdict]))
