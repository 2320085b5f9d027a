//! Every `Down` event carries a reason and names the node that detected the failure.

use std::collections::BTreeMap;

use chisme_proto::{Event, MemberState};
use chisme_sim::{DownCause, DownReason, SimCluster, few_seeds, millis, secs};

const NODES: usize = 16;
const VICTIM: &str = "n5";

fn formed(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::of(NODES, seed);
    cluster.expect_complete_within(secs(5));
    cluster.run_for(secs(15) + millis(cluster.rng_seed() * 137 % 1_000));
    cluster
}

fn observers(cluster: &SimCluster) -> Vec<String> {
    cluster.running().into_iter().filter(|label| label != VICTIM).collect()
}

/// Runs until every other node has reported the victim down. Returns each node's reported cause.
fn reported_causes(cluster: &mut SimCluster) -> BTreeMap<String, DownCause> {
    let since = cluster.now();
    cluster.expect_within(secs(30), "all report the Down", |cluster| {
        cluster.count(&format!("down {VICTIM}"), since) >= NODES - 1
    });
    let mut causes = BTreeMap::new();
    for label in observers(cluster) {
        for (_, event) in cluster.events_of(&label) {
            let Event::Down(member) = event else { continue };
            let cause = member.down_cause.clone().expect("each Down has a cause");
            assert_eq!(causes.insert(label.clone(), cause), None, "{label} reports one Down");
        }
    }
    assert_eq!(causes.len(), NODES - 1);
    causes
}

/// Asserts that every node reports `reason` as the cause, and that any node named in `reported_by`
/// detected the failure itself.
#[track_caller]
fn assert_explained(causes: &BTreeMap<String, DownCause>, reason: DownReason) {
    let mut confirmations = 0;
    for (label, cause) in causes {
        assert_eq!(cause.reason, reason, "{label}: {causes:#?}");
        let Some(reporter) = &cause.reported_by else { continue };
        let detected = &causes[reporter.local()];
        assert_eq!(detected.reported_by, None, "{label} names {reporter}: {causes:#?}");
        assert_eq!(detected.silence, cause.silence, "{label} repeats what {reporter} measured");
        confirmations += 1;
    }
    assert!(confirmations > 0, "some nodes hear of the failure first: {causes:#?}");
}

#[track_caller]
fn assert_no_cause(cluster: &SimCluster, state: MemberState) {
    for label in observers(cluster) {
        let member = cluster.member(&label, VICTIM).expect("a member");
        assert_eq!((member.state, member.down_cause), (state, None), "{label}");
    }
}

#[test]
fn dead_host_is_reported_as_no_response() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(seed);
        let crashed = cluster.now();
        cluster.power_off(VICTIM);
        let causes = reported_causes(&mut cluster);
        assert_explained(&causes, DownReason::NoResponse);
        let possible = secs(3)..=cluster.now() - crashed + millis(10);
        assert!(causes.values().all(|cause| possible.contains(&cause.silence)), "{causes:#?}");
    }
}

#[test]
fn killed_process_is_reported_as_exited() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(seed);
        cluster.kill(VICTIM);
        assert_explained(&reported_causes(&mut cluster), DownReason::ProcessExited);
    }
}

#[test]
fn hung_process_is_reported_as_frozen() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(seed);
        cluster.freeze(VICTIM);
        let causes = reported_causes(&mut cluster);
        assert_explained(&causes, DownReason::Frozen);
        assert!(causes.values().all(|cause| cause.silence >= secs(10)), "{causes:#?}");
    }
}

#[test]
fn replaced_process_is_reported_as_restarted() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(seed);
        cluster.restart(VICTIM);
        for (label, cause) in reported_causes(&mut cluster) {
            assert_eq!((cause.reason, cause.reported_by), (DownReason::Restarted, None), "{label}");
        }
        cluster.expect_complete_within(secs(5));
        cluster.run_for(secs(5));
        assert_no_cause(&cluster, MemberState::Alive);
    }
}

#[test]
fn member_list_keeps_the_cause_of_the_event() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(seed);
        cluster.power_off(VICTIM);
        let causes = reported_causes(&mut cluster);
        cluster.run_for(secs(60));
        for (label, cause) in causes {
            let member = cluster.member(&label, VICTIM).expect("the member is remembered");
            assert_eq!(member.down_cause, Some(cause), "{label}");
        }
    }
}

#[test]
fn alive_and_left_members_have_no_cause() {
    let mut cluster = formed(1);
    assert_no_cause(&cluster, MemberState::Alive);
    cluster.leave(VICTIM);
    cluster.run_for(secs(5));
    assert_no_cause(&cluster, MemberState::Left);
}

#[test]
fn forgotten_member_has_no_cause() {
    let mut cluster = formed(1);
    cluster.power_off(VICTIM);
    reported_causes(&mut cluster);
    cluster.forget("n0", VICTIM);
    cluster.run_for(secs(5));
    assert_no_cause(&cluster, MemberState::Left);
}

#[test]
fn next_down_after_a_return_has_its_own_cause() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(seed);
        cluster.freeze(VICTIM);
        reported_causes(&mut cluster);
        cluster.thaw(VICTIM);
        cluster.expect_complete_within(secs(20));
        cluster.run_for(secs(30));
        assert_no_cause(&cluster, MemberState::Alive);

        cluster.kill(VICTIM);
        cluster.expect_complete_within(secs(20));
        for label in observers(&cluster) {
            let cause = cluster.member(&label, VICTIM).and_then(|member| member.down_cause);
            assert_eq!(cause.map(|cause| cause.reason), Some(DownReason::ProcessExited), "{label}");
        }
    }
}
