//! Violates each invariant in turn and checks that the run reports the violation.

use std::collections::BTreeMap;
use std::sync::Arc;

use chisme_proto::{Event, Input, MemberState, MemberView, Output, Record};

use super::outcome::{Outcome, Verdict};
use super::run::run_with;
use crate::scenario::Scenario;
use crate::secs;
use crate::simulation::SimCluster;
use crate::world::panics;
use crate::world::tests::{Flaw, faulty};

/// Feeds `input` to a node and asserts that the run fails immediately.
fn noticed(cluster: &mut SimCluster, index: usize, input: Input<'_>) {
    cluster.world.feed(index, input);
    assert!(cluster.world.end().is_some(), "nobody has noticed");
}

const CALM: &str = r#"
why = "Nothing happens."
expected = "Nothing is seen."
source = "none"
liveness = "20s"

[nodes]
count = 6
"#;

fn scenario(text: &str) -> Scenario {
    Scenario::parse("test", text).unwrap_or_else(|error| panic!("{error}")).with_all_checks()
}

fn run(text: &str, inject: &dyn Fn(&mut SimCluster)) -> Outcome {
    let outcome = run_with(&scenario(text), &BTreeMap::new(), 1, &Arc::default(), |cluster| {
        cluster.run_for(secs(5));
        inject(cluster);
    });
    outcome.expect("the run is not interrupted")
}

#[track_caller]
fn assert_verdict(outcome: &Outcome, is: fn(String) -> Verdict, message: &str) {
    let cause = outcome.verdict.cause().unwrap_or_default().to_owned();
    assert!(
        outcome.verdict == is(cause.clone()) && cause.contains(message),
        "{:?}",
        outcome.verdict
    );
}

/// Makes `n4` deaf without changing any link, so that the resulting Down events are false.
fn secret_cut(cluster: &mut SimCluster) {
    let address = cluster.address("n4");
    cluster.world.machine_by_addr.remove(&address);
    cluster.run_for(secs(25));
}

fn repair_secret_cut(cluster: &mut SimCluster) {
    let address = cluster.address("n4");
    cluster.world.machine_by_addr.insert(address, 4);
}

#[test]
fn run_without_errors_passes() {
    assert_eq!(run(CALM, &|_| ()).verdict, Verdict::Passed);
}

#[test]
fn node_panic_is_a_crash() {
    let crashed = run(CALM, &|_| panics::node(|| panic!("the table is upside down")));
    assert_verdict(&crashed, Verdict::Crashed, "the table is upside down");
    assert_verdict(&run(CALM, &|_| panic!("no such machine")), Verdict::Harness, "no such machine");
}

#[test]
fn panic_in_a_getter_is_a_crash() {
    let crash = format!("{CALM}\n[[fault]]\nat = '1s'\npower_off = 'node[4]'\n");
    for method in ["local", "session", "members", "member", "status"] {
        let inject = |cluster: &mut SimCluster| faulty(&mut cluster.world, 1).breaks_in = method;
        let outcome = run(&crash, &inject);
        assert_verdict(&outcome, Verdict::Crashed, &format!("{method} is upside down"));
    }
}

#[test]
fn logged_error_is_unsafe() {
    let inject = |_: &mut SimCluster| tracing::error!("it cannot be");
    assert_verdict(&run(CALM, &inject), Verdict::Unsafe, "it cannot be");
}

/// Makes `n1` emit fabricated events and asserts that the run fails.
fn n1_says(cluster: &mut SimCluster, events: impl IntoIterator<Item = Event>) {
    faulty(&mut cluster.world, 1).forged_outputs.extend(events.into_iter().map(Output::Event));
    noticed(cluster, 1, Input::Timeout);
}

/// Returns `n1`'s view of `n2`, with its state replaced by `state`.
fn n2_as(cluster: &SimCluster, state: MemberState) -> MemberView {
    let mut view = cluster.member("n1", "n2").expect("the member is up");
    view.state = state;
    view
}

#[test]
fn invalid_event_order_is_unsafe() {
    let twice = |cluster: &mut SimCluster| {
        let view = n2_as(cluster, MemberState::Alive);
        n1_says(cluster, [Event::Up(view)]);
    };
    assert_verdict(&run(CALM, &twice), Verdict::Unsafe, "for a member that was Some");
}

#[test]
fn event_without_state_change_is_unsafe() {
    let suspect = |cluster: &mut SimCluster| {
        let view = n2_as(cluster, MemberState::Suspect);
        n1_says(cluster, [Event::Suspect(view)]);
    };
    assert_verdict(&run(CALM, &suspect), Verdict::Unsafe, "snapshot and events differ");
}

#[test]
fn false_up_and_left_are_unsafe() {
    let rise = |cluster: &mut SimCluster| {
        let dead = cluster.member("n1", "n5").expect("the member is up");
        cluster.power_off("n5");
        cluster.run_for(secs(60));
        n1_says(cluster, [Event::Up(dead)]);
    };
    assert_verdict(&run(CALM, &rise), Verdict::Unsafe, "n5 is up again");
    let leave = |cluster: &mut SimCluster| {
        let view = n2_as(cluster, MemberState::Left);
        n1_says(cluster, [Event::Left(view)]);
    };
    assert_verdict(&run(CALM, &leave), Verdict::Unsafe, "n2 is reported as left");
}

#[test]
fn false_up_with_frozen_observer_is_unsafe() {
    let rise = |cluster: &mut SimCluster| {
        let dead = cluster.member("n1", "n5").expect("the member is up");
        cluster.freeze("n4");
        cluster.power_off("n5");
        cluster.run_for(secs(60));
        n1_says(cluster, [Event::Up(dead)]);
    };
    for text in [CALM, &CALM.replace("count = 6", "count = 6\nacquainted = true")] {
        // The frozen n4 still sees n5 as up, so the cluster-wide check accepts the forged `Up`
        // event. The event is caught only because it contradicts n1's own snapshot.
        assert_verdict(&run(text, &rise), Verdict::Unsafe, "snapshot and events differ");
    }
}

#[test]
fn timer_always_due_is_unsafe() {
    let hurry = |cluster: &mut SimCluster| {
        faulty(&mut cluster.world, 1).is_always_due = true;
        cluster.run_for(secs(2));
    };
    assert_verdict(&run(CALM, &hurry), Verdict::Unsafe, "n1: a timer is always due at once");
}

#[test]
fn excessive_send_rate_is_unsafe() {
    let storm = |cluster: &mut SimCluster| {
        let to = cluster.address("n3");
        let datagram = || Output::Transmit { to, bytes: vec![0], probe: None, swim: None };
        faulty(&mut cluster.world, 2)
            .forged_outputs
            .extend(std::iter::repeat_with(datagram).take(5_000));
        noticed(cluster, 2, Input::Timeout);
    };
    assert_verdict(&run(CALM, &storm), Verdict::Unsafe, "n2 sends more than 4048 datagrams");
}

#[test]
fn dropped_output_is_unsafe() {
    let drop = |cluster: &mut SimCluster| {
        faulty(&mut cluster.world, 3).dropped = 1;
        noticed(cluster, 3, Input::Timeout);
    };
    assert_verdict(&run(CALM, &drop), Verdict::Unsafe, "n3: 1 outputs dropped");
}

#[test]
fn queue_above_limit_is_unsafe() {
    let over =
        |cluster: &mut SimCluster| faulty(&mut cluster.world, 3).overfills = Some("conflicts");
    let message = "n3: 65 conflicts, but the limit is 64";
    let soon = |cluster: &mut SimCluster| {
        over(cluster);
        cluster.run_for(secs(60));
        assert!(cluster.world.end().is_some(), "nobody has noticed");
    };
    assert_verdict(&run(CALM, &soon), Verdict::Unsafe, message);
    let at_its_end = |cluster: &mut SimCluster| {
        over(cluster);
        cluster.power_off("n3");
        assert!(cluster.world.end().is_some(), "nobody has noticed");
    };
    assert_verdict(&run(CALM, &at_its_end), Verdict::Unsafe, message);
    // A frozen node receives no inputs, so only the end-of-run check can catch the overflow.
    let at_the_end_of_the_run = |cluster: &mut SimCluster| {
        over(cluster);
        cluster.freeze("n3");
    };
    let calm = format!("known_misses = ['converged']\n{CALM}");
    assert_verdict(&run(&calm, &at_the_end_of_the_run), Verdict::Unsafe, message);
}

#[test]
fn rejection_that_changes_view_is_unsafe() {
    for flaw in [Flaw::Members, Flaw::Count] {
        let reject = |cluster: &mut SimCluster| {
            let from = cluster.address("n2");
            faulty(&mut cluster.world, 1).on_rejection = flaw;
            noticed(cluster, 1, Input::Datagram { from, bytes: b"not one of ours" });
        };
        assert_verdict(&run(CALM, &reject), Verdict::Unsafe, "a datagram that was rejected");
    }
}

#[test]
fn ineffective_faults_are_harness_errors() {
    // Power off the host first, so that the later `freeze` or `terminate` has no effect.
    let dead = "[[fault]]\nat = '1s'\npower_off = 'node[1]'\n[[fault]]\nat = '2s'\n";
    let outcome = run(&format!("{CALM}{dead}for = '5s'\nfreeze = 'node[1]'"), &|_| ());
    assert_verdict(&outcome, Verdict::Harness, "it never happened: fault 1: ");
    let outcome = run(&format!("{CALM}{dead}terminate = {{ nodes = 'node[1]' }}"), &|_| ());
    assert_verdict(&outcome, Verdict::Harness, "it never happened: fault 1: terminate");
}

#[test]
fn views_are_judged_during_a_lasting_fault() {
    let lasting = "[expect]\nfalse_downs = 99\n\
                   [[fault]]\nat = '1s'\npartition = { off = 'node[5]' }";
    let text = format!("all_faults_happen = false\nquiet = '0s'\n{CALM}{lasting}");
    assert_eq!(run(&text, &|_| ()).verdict, Verdict::Passed);
    assert_verdict(&run(&text, &secret_cut), Verdict::NotLive, "20s after the faults");
}

#[test]
fn false_downs_fail() {
    let inject = |cluster: &mut SimCluster| {
        secret_cut(cluster);
        repair_secret_cut(cluster);
    };
    let outcome = run(CALM, &inject);
    assert_verdict(&outcome, Verdict::NotLive, " down at ");
    assert_verdict(&outcome, Verdict::NotLive, "running and reachable; reason: no response for ");
    assert_eq!(outcome.figures.false_downs, 10, "each side declares the other down");
    assert!(outcome.figures.false_suspicions > 0);
    // With an explicit `false_downs` limit, the run fails only if that limit is exceeded.
    let few = format!("{CALM}\n[expect]\nfalse_downs = 9");
    assert_verdict(
        &run(&few, &inject),
        Verdict::Unexpected,
        "false_downs is 10, expected at most 9",
    );
    let enough = format!("{CALM}\n[expect]\nfalse_downs = 10");
    assert_eq!(run(&enough, &inject).verdict, Verdict::Passed);
}

#[test]
fn wrong_view_is_not_live() {
    let outcome = run(CALM, &secret_cut);
    assert_verdict(&outcome, Verdict::NotLive, "20s after the faults");
    let known = format!("known_misses = ['converged']\n{CALM}\n[expect]\nfalse_downs = 99");
    assert_eq!(run(&known, &secret_cut).verdict, Verdict::Passed, "the product is known to fail");
}

#[test]
fn view_that_is_corrected_too_late_is_not_live() {
    let text = format!("{CALM}\n[expect]\nfalse_downs = 99");
    for (seconds, passes) in [(30, true), (45, false)] {
        let outcome = run(&text, &|cluster| {
            secret_cut(cluster);
            cluster.run_for(secs(seconds));
            repair_secret_cut(cluster);
        });
        if passes {
            assert_eq!(outcome.verdict, Verdict::Passed);
        } else {
            assert_verdict(&outcome, Verdict::NotLive, "wrongly listed n4 as down");
        }
    }
}

#[test]
fn failure_explains_downs_for_ten_times_its_duration_and_at_most_20_s() {
    for (failed, later, false_downs) in [(1, 9, 0), (1, 11, 1), (30, 19, 0), (30, 21, 1)] {
        let outcome = run(CALM, &|cluster| {
            let cut = cluster.begin_fault("partition = { off = 'node[2]' }");
            cluster.run_for(secs(failed));
            cluster.end_fault(cut);
            cluster.run_for(secs(later));
            let view = n2_as(cluster, MemberState::Down);
            n1_says(cluster, [Event::Down(view)]);
        });
        assert_eq!(outcome.figures.false_downs, false_downs, "{failed} s, {later} s later");
    }
}

#[test]
fn unknown_record_is_not_live() {
    let conceal = |cluster: &mut SimCluster| {
        let mut record = Record::default();
        record.tags.insert("zone", "b");
        faulty(&mut cluster.world, 3).unpublished_record = Some(record);
    };
    assert_verdict(&run(CALM, &conceal), Verdict::NotLive, "current record of n3");
    let text = format!("{CALM}\n[config]\nrecord_bytes = 900");
    assert_eq!(run(&text, &|_| ()).verdict, Verdict::Passed);
    assert_verdict(
        &run(&text, &conceal),
        Verdict::NotLive,
        "n0 does not have the current record of n3",
    );
}

#[test]
fn override_changes_only_its_nodes() {
    let other = "[[override]]\nnodes = 'node[3]'\nconfig = { record_bytes = 900 }";
    let text = format!("{CALM}\n[config]\nmax_members = 50\n{other}");
    let outcome = run(&text, &|cluster| {
        assert_eq!(cluster.known_of("n0", "n3").tags.len(), 1);
        assert!(cluster.known_of("n0", "n2").tags.is_empty());
        assert_eq!(cluster.setup("n3").config.max_members, 50);
    });
    assert_eq!(outcome.verdict, Verdict::Passed);
}

#[test]
fn suspicions_in_quiet_phase_are_not_live() {
    let lossy = format!("quiet = '60s'\n{CALM}\n[expect]\nfalse_downs = 99");
    let lose = |cluster: &mut SimCluster| cluster.loss(0.6);
    assert_verdict(&run(&lossy, &lose), Verdict::NotLive, "not quiet");
    let known = format!("known_misses = ['quiet']\n{lossy}");
    assert_eq!(run(&known, &lose).verdict, Verdict::Passed);
}

#[test]
fn down_member_may_turn_out_to_have_left_in_the_quiet_phase() {
    let faults = r#"
[[fault]]
at = "5s"
for = "30s"
partition = { islands = ["first(1)", "rest"] }

[[fault]]
at = "15s"
terminate = { nodes = "node[1]+node[2]+node[3]+node[4]+node[5]+node[6]+node[7]+node[8]" }
"#;
    let text = format!("quiet = '120s'\n{}{faults}", CALM.replace("count = 6", "count = 12"));
    assert_eq!(run(&text, &|_| ()).verdict, Verdict::Passed);
}

#[test]
fn formation_timeout_is_unexpected() {
    let outcome = run(&CALM.replace("count = 6", "count = 6\nformed_within = '2ms'"), &|_| ());
    assert_verdict(&outcome, Verdict::Unexpected, "the cluster has not formed within");
}
