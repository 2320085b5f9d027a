"""Mutations of the valid history in `sample_run`. Each must break the promises that it declares."""

from collections.abc import Callable
from dataclasses import dataclass, replace

from chaos.history.entries import (
    UNUSED,
    Called,
    Connection,
    Exited,
    Fault,
    Job,
    Led,
    MemberEvent,
    Missed,
    Offered,
    Outcome,
    OwnServices,
    Panicked,
    Published,
    Reader,
    Received,
    RecordRead,
    Rotated,
    RoundBegan,
    Snapshot,
    Usage,
)
from chaos.history.state import Record
from chaos.promises import (
    convergence,
    detection,
    events,
    messages,
    missed,
    operations,
    services,
    survivor,
)
from chaos.promises.promise import Promise
from chaos.tests.sample_run import BACKENDS, MEMBERS, NEW_KEYS, OLD_KEYS, STATUSES, SampleRun

Edit = Callable[[SampleRun], None]


@dataclass(frozen=True)
class Mutation:
    promise: Promise
    cause: str
    # The single fault injected in the sample's round.
    fault: Fault
    edit: Edit


MUTATIONS: list[Mutation] = []


def breaks(promise: Promise, cause: str, fault: Fault = Fault.TERMINATE) -> Callable[[Edit], Edit]:
    def register(edit: Edit) -> Edit:
        MUTATIONS.append(Mutation(promise, cause, fault, edit))
        return edit

    return register


# Messages


@breaks(messages.no_silent_loss, "lost")
@breaks(messages.missed_before_gap, "gap")
@breaks(messages.catch_up, "partition", Fault.PARTITION)
def message_is_lost(sample: SampleRun) -> None:
    sample.remove(sample.find(Received, node=2, message="m2"))


@breaks(messages.missed_before_gap, "gap")
def first_message_is_lost(sample: SampleRun) -> None:
    sample.remove(sample.find(Received, node=2, message="m1"))


@breaks(messages.no_silent_loss, "lost")
def message_is_lost_by_flaky_reader(sample: SampleRun) -> None:
    sample.remove(sample.find(Received, node=2, connection=Connection.FLAKY, message="m3"))


@breaks(messages.no_silent_loss, "lost")
@breaks(messages.missed_before_gap, "gap")
def message_is_lost_with_its_sender(sample: SampleRun) -> None:
    sample.remove(sample.find(Received, node=2, message="m5"))


@breaks(messages.no_silent_loss, "lost")
def message_is_lost_before_joining(sample: SampleRun) -> None:
    message_is_lost_with_its_sender(sample)
    sample.change(sample.find(Snapshot, node=2), up=[2], members_up=1)
    sample.change(sample.find(Snapshot, node=1), up=[1, 3], members_up=2)
    sample.change(sample.find(Snapshot, node=3, run=1), up=[1, 3], members_up=2)


@breaks(messages.no_silent_loss, "lost")
def message_is_lost_before_meeting_its_sender(sample: SampleRun) -> None:
    message_is_lost_with_its_sender(sample)
    sample.change(sample.find(Snapshot, node=2), up=[1, 2], members_up=2)
    sample.change(sample.find(Snapshot, node=3, run=1), up=[1, 3], members_up=2)


@breaks(messages.no_silent_loss, "lost")
@breaks(messages.missed_before_gap, "gap")
def missed_comes_before_publishing(sample: SampleRun) -> None:
    message_is_lost(sample)
    sample.add_missed(3, node=2)


@breaks(messages.no_silent_loss, "lost")
def missed_comes_after_checkpoint(sample: SampleRun) -> None:
    message_is_lost(sample)
    sample.add_missed(45, node=2)


@breaks(messages.missed_before_gap, "gap")
def missed_comes_after_later_message(sample: SampleRun) -> None:
    message_is_lost(sample)
    sample.add_missed(7, node=2)


@breaks(messages.timely_delivery, "late")
def message_arrives_after_checkpoint(sample: SampleRun) -> None:
    sample.change(sample.find(Received, node=2, message="m3"), time=45)


@breaks(messages.sender_order, "out of order")
def message_is_overtaken(sample: SampleRun) -> None:
    sample.change(sample.find(Received, node=2, message="m2"), time=7)


@breaks(messages.sender_order, "out of order across a restart")
def message_is_overtaken_by_next_run(sample: SampleRun) -> None:
    sample.change(sample.find(Received, node=2, message="m5"), time=15)


@breaks(messages.sender_order, "delivered twice")
def message_is_repeated(sample: SampleRun) -> None:
    sample.add(*sample.find(Received, node=2, message="m2"))


@breaks(messages.message_content, "wrong content")
def message_is_altered(sample: SampleRun) -> None:
    sample.change(sample.find(Received, node=2, message="m2"), checksum=99)


@breaks(messages.message_content, "wrong sender")
def message_has_wrong_sender(sample: SampleRun) -> None:
    sample.change(sample.find(Received, node=2, message="m2"), sender=3)


@breaks(messages.message_content, "wrong topic")
def message_has_wrong_topic(sample: SampleRun) -> None:
    sample.change(sample.find(Received, node=2, message="m2"), reader=Reader(2, UNUSED))


@breaks(messages.message_content, "never published")
def message_is_invented(sample: SampleRun) -> None:
    sample.change(sample.find(Received, node=2, message="m2"), message="m99")


@breaks(messages.publish_confirmation, "confirmed by nobody")
def isolated_sender_confirms(sample: SampleRun) -> None:
    sample.change(sample.find(Published, message="m7"), outcome=Outcome.CONFIRMED)


@breaks(messages.publish_confirmation, "confirmed by nobody")
def sender_confirms_before_joining(sample: SampleRun) -> None:
    isolated_sender_confirms(sample)
    sample.change(sample.find(Snapshot, node=2), up=[2], members_up=1)
    sample.remove(sample.find(MemberEvent, node=2))


@breaks(messages.publish_error, "not sent, but delivered")
def refused_message_arrives(sample: SampleRun) -> None:
    sample.change(sample.find(Published, message="m2"), outcome=Outcome.NOT_SENT)


@breaks(messages.publish_error, "unclear error")
def error_does_not_say_what_happened(sample: SampleRun) -> None:
    sample.change(sample.find(Published, message="m7"), outcome=Outcome.OTHER_ERROR)


# Agent restarts


@breaks(services.restart_fails_no_request, "DNS")
def name_stops_resolving_during_a_restart(sample: SampleRun) -> None:
    sample.change(sample.find(Called), error="the agent offers []")


# The last survivor


@breaks(survivor.survivor_fails_over, "DNS", Fault.LOSE_ALL_BUT_ONE)
def survivor_offers_a_dead_host(sample: SampleRun) -> None:
    sample.change(sample.find(Offered, only=None), offered=[1, 2])


@breaks(survivor.survivor_fails_over, "DNS", Fault.LOSE_ALL_BUT_ONE)
@breaks(survivor.survivor_keeps_last_view, "DNS", Fault.LOSE_ALL_BUT_ONE)
def survivor_offers_nothing(sample: SampleRun) -> None:
    sample.change(sample.find(Offered), offered=[])


@breaks(survivor.survivor_delivers, "not delivered", Fault.LOSE_ALL_BUT_ONE)
def survivor_drops_its_own_message(sample: SampleRun) -> None:
    sample.remove(sample.find(Received, message="m8"))


@breaks(survivor.survivor_publishes, "fails", Fault.LOSE_ALL_BUT_ONE)
def survivor_still_fails_after_a_minute(sample: SampleRun) -> None:
    sample.change(sample.find(Published, message="m9"), outcome=Outcome.MAYBE_DELIVERED)


@breaks(messages.publish_confirmation, "confirmed by nobody", Fault.LOSE_ALL_BUT_ONE)
def survivor_confirms_within_the_minute(sample: SampleRun) -> None:
    sample.change(sample.find(Published, message="m8"), outcome=Outcome.CONFIRMED)


# Missed


@breaks(missed.missed_when_in_doubt, "no missed after cut_off", Fault.PARTITION)
@breaks(missed.partition_causes_missed, "during the partition", Fault.PARTITION)
def cut_off_reader_hears_nothing(sample: SampleRun) -> None:
    sample.remove(sample.find(Missed, node=2, time=20))


@breaks(missed.missed_when_in_doubt, "no missed after reconnected", Fault.PARTITION)
@breaks(missed.partition_causes_missed, "after the partition", Fault.PARTITION)
def reconnected_reader_hears_nothing(sample: SampleRun) -> None:
    sample.remove(sample.find(Missed, node=2, time=31.2))


@breaks(missed.missed_when_in_doubt, "no missed after down", Fault.KILL)
def crash_causes_no_missed(sample: SampleRun) -> None:
    sample.remove(sample.find(Missed, node=2, time=11.1))


@breaks(missed.missed_when_in_doubt, "no missed after up", Fault.KILL)
def return_causes_no_missed(sample: SampleRun) -> None:
    sample.remove(sample.find(Missed, node=2, time=13))


@breaks(missed.no_needless_missed, "during terminate")
def graceful_restart_causes_missed(sample: SampleRun) -> None:
    sample.add_missed(13, node=2)


@breaks(missed.no_needless_missed, "during terminate")
def missed_comes_long_after_joining(sample: SampleRun) -> None:
    sample.add_missed(25, node=3, run=2)


@breaks(missed.no_needless_missed, "during no fault")
def missed_comes_without_a_fault(sample: SampleRun) -> None:
    sample.change(sample.find(RoundBegan), faults=[])
    sample.add_missed(9, node=2)


# Convergence


@breaks(convergence.views_converge, "after terminate")
def member_is_missing(sample: SampleRun) -> None:
    sample.change_agents([2], members=MEMBERS[:2])


@breaks(convergence.views_converge, "after terminate")
def member_stays_suspect(sample: SampleRun) -> None:
    sample.change_agents([2], members=[*MEMBERS[:2], replace(MEMBERS[2], state="suspect")])


@breaks(convergence.views_converge, "after terminate")
def member_has_old_address(sample: SampleRun) -> None:
    sample.change_agents([2], members=[*MEMBERS[:2], replace(MEMBERS[2], address="10.0.3.3:4747")])


@breaks(convergence.views_converge, "after terminate")
def agent_stays_cut_off(sample: SampleRun) -> None:
    sample.change_agents([2], state="cut_off")


@breaks(convergence.records_converge, "after terminate")
def record_is_outdated(sample: SampleRun) -> None:
    sample.change_agents([2], members=[*MEMBERS[:2], replace(MEMBERS[2], record=Record({}, None))])


@breaks(convergence.dns_converges, "after terminate")
def dns_answer_is_outdated(sample: SampleRun) -> None:
    sample.change_agents([2], dns=["10.0.9.2"])


# Events


@breaks(events.events_add_up, "up twice")
def member_comes_up_twice(sample: SampleRun) -> None:
    sample.remove(sample.find(MemberEvent, node=1, kind="left"))


@breaks(events.events_add_up, "the member was not up")
def absent_member_is_updated(sample: SampleRun) -> None:
    sample.change(sample.find(MemberEvent, node=1, kind="updated"), peer=3)


@breaks(events.events_add_up, "wrong count")
def event_has_wrong_count(sample: SampleRun) -> None:
    sample.change(sample.find(MemberEvent, node=1, kind="up"), members_up=2)


@breaks(events.events_add_up, "events differ from the member list")
def up_event_is_lost(sample: SampleRun) -> None:
    sample.remove(sample.find(MemberEvent, node=1, kind="up"))


@breaks(events.last_event_id, "a flaky reader got other events")
def flaky_reader_loses_message(sample: SampleRun) -> None:
    sample.remove(sample.find(Received, node=2, connection=Connection.FLAKY, message="m2"))


@breaks(events.last_event_id, "a flaky reader got other events")
def flaky_reader_loses_event(sample: SampleRun) -> None:
    sample.remove(sample.find(MemberEvent, node=2, connection=Connection.FLAKY, kind="updated"))


@breaks(events.last_event_id, "a flaky reader got other events", Fault.KILL)
def flaky_reader_loses_missed(sample: SampleRun) -> None:
    sample.remove(sample.find(Missed, node=2, connection=Connection.FLAKY, time=13))


@breaks(events.last_event_id, "restart without missed")
def restart_is_concealed(sample: SampleRun) -> None:
    sample.remove(sample.find(Missed, node=3))


# Failure detection


@breaks(detection.leave_is_not_down, "during terminate", Fault.TERMINATE)
@breaks(detection.frozen_is_not_down, "during freeze", Fault.FREEZE)
@breaks(detection.loss_is_not_down, "during loss", Fault.LOSS)
@breaks(detection.clock_jump_is_not_down, "during clock", Fault.CLOCK)
@breaks(operations.key_rotation, "during rotate", Fault.ROTATE)
def member_is_reported_down(sample: SampleRun) -> None:
    sample.change(sample.find(MemberEvent, node=1, kind="left"), kind="down")


@breaks(detection.bystander_is_not_down, "during kill", Fault.KILL)
def bystander_is_reported_down(sample: SampleRun) -> None:
    sample.change(sample.find(MemberEvent, node=1, kind="down"), peer=2)


@breaks(detection.crash_is_detected, "slow", Fault.KILL)
def crash_is_detected_late(sample: SampleRun) -> None:
    sample.change(sample.find(MemberEvent, node=1, kind="down"), time=12.5)


@breaks(detection.dead_host_is_detected, "slow", Fault.POWER_OFF)
def dead_host_is_detected_late(sample: SampleRun) -> None:
    sample.change(sample.find(MemberEvent, node=1, kind="down"), time=23.5)


# Services


@breaks(services.services_are_kept, "configured")
@breaks(services.services_are_kept, "registered")
def restart_erases_the_services(sample: SampleRun) -> None:
    sample.change(sample.find(OwnServices, time=13.2), statuses={})


@breaks(services.failed_service_stays_out, "healthy")
def failing_service_runs_after_the_restart(sample: SampleRun) -> None:
    sample.change(sample.find(OwnServices, time=13.2), statuses=STATUSES)


@breaks(convergence.statuses_follow_checks, "after terminate")
def healthy_service_stays_failing(sample: SampleRun) -> None:
    failing = replace(MEMBERS[0], statuses=STATUSES | {"shop": "failing"})
    sample.change_agents([2], members=[failing, *MEMBERS[1:]])


@breaks(convergence.proxies_converge, "after terminate")
def blocking_query_misses_a_change(sample: SampleRun) -> None:
    sample.change_agents([2], backends=BACKENDS[1:])


# Operations


@breaks(operations.record_survives_restart, "lost")
def tag_is_lost(sample: SampleRun) -> None:
    sample.change(sample.find(RecordRead), found=Record({}, None))


@breaks(operations.key_rotation, "status 0, but a member is locked out")
def rotation_only_warns_of_lockout(sample: SampleRun) -> None:
    sample.change_agents([3], keys=OLD_KEYS, members=MEMBERS[2:])
    sample.change(sample.find(Rotated), output="need the new cookie to rejoin: n3@lab.test")


@breaks(operations.key_rotation, "status 0, but a member has not saved it")
def cookie_is_not_saved(sample: SampleRun) -> None:
    sample.change_agents([3], keys=replace(NEW_KEYS, cookie_file=OLD_KEYS.cookie_file))


@breaks(operations.key_rotation, "status 0, but a member accepts other keys")
def old_key_is_still_accepted(sample: SampleRun) -> None:
    sample.change_agents([3], keys=replace(NEW_KEYS, accepted=["new", "old"]))


@breaks(operations.key_rotation, "failed, and named no member")
@breaks(operations.key_rotation, "failed without a fault", Fault.ROTATE)
def rotation_fails_without_reason(sample: SampleRun) -> None:
    sample.change(sample.find(Rotated), status=1, output="error")


@breaks(operations.key_rotation, "failed, and did not name a locked-out member")
def rotation_names_wrong_member(sample: SampleRun) -> None:
    sample.change_agents([3], keys=OLD_KEYS, members=MEMBERS[2:])
    sample.change(sample.find(Rotated), status=1, output="missing: n2@lab.test")


@breaks(operations.single_leader, "two leaders that knew each other")
def terms_overlap(sample: SampleRun) -> None:
    sample.change(sample.find(Led, node=2), time=4.9)


@breaks(operations.single_leader, operations.LEADER_RESTARTED)
def restarted_node_leads_too(sample: SampleRun) -> None:
    sample.add(Led(12, node=2, until=20), Led(14, node=3, until=15))


@breaks(operations.single_leader, "two leaders that knew each other")
@breaks(operations.maintenance_moves_job, "stayed", Fault.MAINTENANCE)
def program_works_in_maintenance(sample: SampleRun) -> None:
    sample.add(Led(2, node=1, until=7, job=Job.COMMAND))


@breaks(operations.maintenance_moves_job, "no successor", Fault.MAINTENANCE)
def nobody_takes_over(sample: SampleRun) -> None:
    sample.remove(sample.find(Led, job=Job.COMMAND))


@breaks(operations.agent_stays_healthy, "exit")
def agent_exits_by_itself(sample: SampleRun) -> None:
    sample.change(sample.find(Exited), was_stopped=False)


@breaks(operations.agent_stays_healthy, "exit")
def agent_fails_while_leaving(sample: SampleRun) -> None:
    sample.change(sample.find(Exited), status=1)


@breaks(operations.agent_stays_healthy, "panic")
def agent_panics(sample: SampleRun) -> None:
    sample.add(Panicked(41, node=1, log_line="thread 'main' panicked"))


@breaks(operations.agent_stays_healthy, "memory")
def memory_leaks(sample: SampleRun) -> None:
    sample.change(sample.find(Usage), resident_kib=50_000)


@breaks(operations.agent_stays_healthy, "descriptors")
def descriptors_leak(sample: SampleRun) -> None:
    sample.change(sample.find(Usage), descriptors=250)


@breaks(operations.agent_stays_healthy, "log")
def log_floods(sample: SampleRun) -> None:
    sample.change(sample.find(Usage), log_bytes=1_000_000)
