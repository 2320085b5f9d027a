"""Unit tests for the parts of the harness that need no running agents."""

import unittest

from chaos import report
from chaos.history import file
from chaos.history.entries import Fault, Outcome
from chaos.harness.api import ErrorResponse, RequestFailed
from chaos.harness.faults import RECIPES
from chaos.harness.leaders import Term, find_terms
from chaos.harness.writers import outcome_of
from chaos.tests import mutations
from chaos.tests.sample_run import SampleRun
from chaos.verdict import judge


class Harness(unittest.TestCase):
    def test_history_round_trips_through_its_file_format(self) -> None:
        for entry in SampleRun(Fault.KILL).entries:
            self.assertEqual(file.decode(file.encode(entry)), entry)

    def test_each_fault_can_be_chosen(self) -> None:
        for fault in Fault:
            self.assertGreater(RECIPES[fault].single_weight + RECIPES[fault].mixed_weight, 0)

    def test_term_ends_with_no_or_a_pause(self) -> None:
        log = ["yes 1.0 1.01", "yes 1.1 1.11", "no", "yes 1.2 1.21", "yes 1.3 1.31"]
        log += ["yes 5.0 5.01", "yes 5.1 5.11"]
        self.assertEqual(find_terms(log), [Term(1.01, 1.1), Term(1.21, 1.3), Term(5.01, 5.1)])

    def test_publish_error_says_whether_the_message_may_arrive(self) -> None:
        not_sent = b'{"error": "the message was not sent: this node has stopped"}'
        unconfirmed = b'{"error": "the message may have been delivered, but ..."}'
        self.assertIs(outcome_of(ErrorResponse(503, not_sent)), Outcome.NOT_SENT)
        self.assertIs(outcome_of(ErrorResponse(503, unconfirmed)), Outcome.MAYBE_DELIVERED)
        self.assertIs(outcome_of(ErrorResponse(503, b"stopped")), Outcome.OTHER_ERROR)
        self.assertIs(outcome_of(ErrorResponse(422, not_sent)), Outcome.OTHER_ERROR)
        self.assertIs(outcome_of(RequestFailed("connection reset")), Outcome.NO_ANSWER)

    def test_figures_count_missed_at_one_reader_of_each_agent(self) -> None:
        histories = [SampleRun(Fault.KILL).history(), SampleRun(Fault.LOSS).history()]
        figures = report.as_figures(judge(histories), histories)
        self.assertEqual(figures["missed"], 6)
        self.assertEqual(figures["missed_per_loss_round"], 1)

    def test_report_explains_a_broken_promise(self) -> None:
        sample = SampleRun(Fault.TERMINATE)
        mutations.terms_overlap(sample)
        histories = [sample.history()]
        verdicts = judge(histories)

        text = report.as_text(verdicts, histories)
        self.assertIn("BROKEN: single_leader (safety)", text)
        self.assertIn("seed 0 at 4.9 s: n1 and n2 both led for 0.100 s", text)
        figures = report.as_figures(verdicts, histories)
        self.assertEqual(figures["promises_broken"], 1)
        self.assertEqual(figures["median_seconds_to_agree"], 0.5)
