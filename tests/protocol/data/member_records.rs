//! Tests that a member is reported together with its record, from its Up event until the retention
//! period ends.

use std::time::Duration;

use chisme_proto::{
    Change, Event, Instant, MemberState, NodeState, NotReady, Record, RecordEdit, Service,
};
use chisme_sim::{FaultId, SimCluster, few_seeds, millis, secs, seeds};

use super::fixtures::{known_after, merge, read_since, texts};

/// An upper bound for the time that a new node needs to meet the members. The wait for a record
/// starts only then.
const JOIN_TIME: Duration = millis(50);

fn tagged(value: &str) -> Record {
    Record::default().with_tags([("zone", value)].into())
}

/// Returns a cluster in which each node starts with one tag and one service.
fn cluster_with_records(nodes: usize, seed: u64) -> SimCluster {
    let builder = SimCluster::builder().nodes(nodes).rng_seed(seed);
    let builder = builder.configure(|number, setup| {
        setup.config.record = tagged(&number.to_string()).with_service(Service::new("web", 80));
    });
    builder.formed()
}

fn is_ready(cluster: &SimCluster, label: &str) -> bool {
    cluster.connectivity(label).not_ready.is_none()
}

/// Asserts that every member event on node `label` carries a record with the `web` service.
fn assert_events_have_records(cluster: &SimCluster, label: &str) {
    for (at, event) in cluster.events_of(label) {
        let Some(member) = event.member() else { continue };
        let has_record = member.is_record_known && member.record.services.contains_key("web");
        assert!(has_record, "seed {}: {label} at {at:?}: {event:?}", cluster.rng_seed());
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn all_events_have_the_record_despite_loss() {
    for seed in seeds(10) {
        let mut cluster = cluster_with_records(12, seed);
        cluster.loss(0.3);
        cluster.restart("n3");
        cluster.kill("n4");
        cluster.power_off("n5");
        cluster.leave("n6");
        cluster.run_for(secs(15));
        cluster.start("n4");
        cluster.partition(&["n1", "n2"]);
        cluster.run_for(secs(15));
        cluster.start("n5");
        cluster.heal();
        cluster.expect_complete_within(secs(60));
        assert!(cluster.count_kind("down", Instant::default()) > 0);
        for label in cluster.running() {
            assert_events_have_records(&cluster, &label);
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn node_is_ready_only_with_all_members_and_records() {
    for seed in few_seeds(10, 50) {
        let mut cluster = cluster_with_records(20, seed);
        cluster.run_for(secs(10));
        cluster.loss(0.3);
        cluster.restart("n7");
        cluster.expect_within(secs(30), "n7 is ready", |cluster| is_ready(cluster, "n7"));
        let members = cluster.members("n7");
        assert_eq!(members.len(), 19, "seed {seed}");
        assert!(members.iter().all(|member| !member.record.is_empty()), "seed {seed}");
    }
}

#[test]
fn member_without_a_record_is_not_awaited() {
    let mut cluster = SimCluster::builder().nodes(3).rng_seed(1).formed();
    cluster.start("late");
    cluster.expect_complete_within(millis(100));
    assert!(is_ready(&cluster, "late"));
    assert!(cluster.members("late").iter().all(|member| member.is_record_known));
}

/// Starts node `far` and lowers the MTU so that its record fragments are dropped while other
/// traffic passes.
fn start_member_with_blocked_record(cluster: &mut SimCluster) -> FaultId {
    cluster.setup("far").config.record = tagged(&"x".repeat(2_000));
    let fault = cluster.begin_fault("link = { from = 'all', to = 'all', is = { mtu = 640 } }");
    cluster.start("far");
    fault
}

#[test]
fn member_appears_after_record_fetch_times_out() {
    let mut cluster = cluster_with_records(3, 1);
    let since = cluster.now();
    let fault = start_member_with_blocked_record(&mut cluster);
    cluster.run_for(secs(10) - millis(1));
    assert_eq!(cluster.member("n0", "far"), None);
    cluster.run_for(JOIN_TIME);
    let member = cluster.member("n0", "far").expect("the member is listed");
    assert!(!member.is_record_known && member.record.is_empty());
    assert_eq!(cluster.counters("n0").records_timed_out, 1);

    cluster.end_fault(fault);
    known_after(&mut cluster, "far", secs(35));
    assert_eq!(cluster.changes("n0", since), ["up far", "updated far"]);
    let (_, Event::Updated(member, changes)) = cluster.events_of("n0").last().expect("two") else {
        panic!("the last event is no update");
    };
    assert!(member.is_record_known);
    assert_eq!(changes[0], Change::RecordKnown);
}

#[test]
fn wait_for_a_record_ends_after_60_s_while_other_records_arrive() {
    let mut cluster = cluster_with_records(3, 1);
    // The fault covers only the machines that are set up before it begins.
    let newcomers = ["a", "b", "c", "d", "e", "f"];
    for label in newcomers {
        cluster.setup(label).config.record = tagged("small");
    }
    start_member_with_blocked_record(&mut cluster);
    // Each newcomer's record restarts the 10 s timeout. The last record arrives after 54 s.
    for label in newcomers {
        cluster.run_for(secs(9));
        cluster.start(label);
    }
    cluster.run_for(secs(6) - millis(1));
    assert_eq!(cluster.member("n0", "far"), None);
    cluster.run_for(JOIN_TIME);
    assert!(!cluster.member("n0", "far").expect("the member is listed").is_record_known);
}

#[test]
fn node_becomes_ready_after_record_fetch_times_out() {
    let mut cluster = cluster_with_records(3, 1);
    cluster.setup("late");
    start_member_with_blocked_record(&mut cluster);
    cluster.run_for(secs(15));
    cluster.start("late");
    cluster.run_for(secs(10) - millis(1));
    let connectivity = cluster.connectivity("late");
    assert_eq!(connectivity.state, NodeState::Joining);
    assert_eq!(connectivity.not_ready, Some(NotReady::Syncing));
    cluster.expect_within(JOIN_TIME, "it is ready", |cluster| is_ready(cluster, "late"));
    assert!(!cluster.member("late", "far").expect("the member is listed").is_record_known);
}

#[test]
fn node_waits_10_s_for_a_member_list() {
    let mut cluster = SimCluster::builder().nodes(40).rng_seed(1).formed();
    cluster.run_for(secs(10));
    cluster.setup("late");
    // The handshake and the probes fit this MTU, but a page of the member list does not.
    cluster.begin_fault("link = { from = 'all', to = 'all', is = { mtu = 500 } }");
    cluster.start("late");
    cluster.run_for(secs(10) - millis(1));
    assert_eq!(cluster.connectivity("late").not_ready, Some(NotReady::Syncing));
    cluster.expect_within(JOIN_TIME, "it is ready", |cluster| is_ready(cluster, "late"));
    assert!(cluster.up_view("late").len() < 40);
}

#[test]
fn node_that_is_cut_off_while_syncing_is_not_ready() {
    let mut cluster = cluster_with_records(3, 1);
    cluster.setup("late").config.require_seeds = true;
    let fault = start_member_with_blocked_record(&mut cluster);
    cluster.run_for(secs(1));
    cluster.start("late");
    cluster.run_for(secs(1));
    cluster.isolate("late");
    assert!(!cluster.run_until(secs(60), |cluster| is_ready(cluster, "late")));

    cluster.end_fault(fault);
    cluster.heal();
    cluster.expect_within(secs(30), "it is ready", |cluster| is_ready(cluster, "late"));
    assert_eq!(cluster.up_view("late").len(), 4);
    assert!(!cluster.known_of("late", "far").is_empty());
}

#[test]
fn lone_node_that_had_peers_syncs_when_it_meets_them() {
    let mut cluster = cluster_with_records(3, 1);
    start_member_with_blocked_record(&mut cluster);
    cluster.run_for(secs(1));
    cluster.isolate("n2");
    cluster.setup("n2").seeds = Some(Vec::new());
    cluster.restart("n2");
    cluster.expect_within(secs(120), "it is first", |cluster| is_ready(cluster, "n2"));
    cluster.heal();
    cluster.expect_within(secs(60), "it meets a peer", |cluster| !cluster.up_view("n2").is_empty());
    assert!(!is_ready(&cluster, "n2"));
    cluster.expect_within(secs(20), "it is ready", |cluster| is_ready(cluster, "n2"));
    assert_eq!(cluster.up_view("n2").len(), 3);
}

#[test]
fn detector_does_not_wait_for_a_record() {
    let mut cluster = cluster_with_records(3, 1);
    let since = cluster.now();
    start_member_with_blocked_record(&mut cluster);
    cluster.run_for(secs(1));
    cluster.power_off("far");
    let live = cluster.status("n0").live;
    cluster.expect_within(secs(7), "it is down", |cluster| cluster.status("n0").live < live);
    cluster.run_for(secs(30));
    assert_eq!(cluster.count("up far", since), 0);
    cluster.assert_complete();
}

#[test]
#[ignore = "slow: a long simulation"]
fn message_from_a_new_member_follows_its_up_event() {
    for seed in seeds(10) {
        let mut cluster = cluster_with_records(8, seed);
        cluster.run_for(secs(10));
        cluster.setup("late").config.record = tagged(&"x".repeat(60_000));
        cluster.start("late");
        cluster.publish("late", "cache", "hello");
        cluster.run_for(secs(5));
        for label in ["n0", "n3", "n7"] {
            assert_eq!(texts(&cluster, label), ["hello"], "seed {seed}");
            let (received, _) = cluster.received_by(label).last().expect("there is one");
            let up = cluster.when(label, "up late", Instant::default()).expect("the member is up");
            assert!(up <= *received, "seed {seed}: {label}");
        }
    }
}

#[test]
fn missed_accompanies_an_up_event_delayed_by_the_record() {
    let mut cluster = cluster_with_records(3, 1);
    cluster.start("far");
    cluster.run_for(secs(10));
    cluster.power_off("far");
    cluster.run_for(secs(10));
    let fault = start_member_with_blocked_record(&mut cluster);
    cluster.run_for(secs(4));

    let since = cluster.now();
    cluster.end_fault(fault);
    cluster.run_for(secs(10));
    assert!(cluster.when("n0", "up far", since).is_some());
    assert_eq!(read_since(&cluster, "n0", since), ["missed"]);
}

#[test]
#[ignore = "slow: a long simulation"]
fn departed_member_keeps_its_record_for_the_retention_time() {
    const DEFAULT_RETENTION: Duration = secs(3_600);
    let builder = SimCluster::builder().nodes(4).rng_seed(1).service(Service::new("web", 80));
    let mut cluster = builder.formed();
    cluster.run_for(secs(10));
    cluster.kill("n2");
    cluster.leave("n3");
    cluster.run_for(DEFAULT_RETENTION - millis(1));
    for (label, state) in [("n2", MemberState::Down), ("n3", MemberState::Left)] {
        let member = cluster.member("n0", label).expect("the member is remembered");
        assert_eq!((member.state, member.record.services.len()), (state, 1));
    }
    // The retention time starts when `n0` detects the crash.
    cluster.run_for(secs(1));
    for label in ["n2", "n3"] {
        let member = cluster.member("n0", label).expect("the member is remembered");
        assert!(member.record.is_empty() && !member.is_record_known, "{member:?}");
    }
}

#[test]
fn left_member_has_a_change_made_just_before_the_leave() {
    // A node limits the rate of its updates, so a change that follows another change waits longest.
    for changes in [1, 2] {
        // With a constant latency, the leave cannot overtake an update that was sent before it.
        let builder = SimCluster::builder().nodes(3).rng_seed(1).latency(millis(1), millis(1));
        let mut cluster = builder.formed();
        cluster.run_for(secs(10));
        // Peers would have to request a larger change, and a leaving node answers no requests.
        let value = |number: usize| number.to_string().repeat(750);
        for number in 1..=changes {
            cluster.run_for(millis(51));
            cluster.edit_record("n2", merge("change", &value(number)));
        }
        cluster.leave("n2");
        cluster.run_for(secs(2));
        for label in ["n0", "n1"] {
            let mut events = cluster.events_of(label).iter();
            let left = events.find(|(_, event)| matches!(event, Event::Left(_)));
            let member = left.and_then(|(_, event)| event.member()).expect("n2 has left");
            assert_eq!(member.record.tags.get("change"), Some(&*value(changes)), "{label}");
        }
    }
}

#[test]
fn returning_member_has_its_last_record_and_then_its_changes() {
    for (seed, away) in seeds(3).zip([40, 400].into_iter().cycle()) {
        let mut cluster = cluster_with_records(5, seed);
        cluster.isolate("n2");
        cluster.run_for(secs(away));
        cluster.edit_record("n2", merge("while", "away"));
        cluster.heal();
        cluster.expect_complete_within(secs(60));
        known_after(&mut cluster, "n2", secs(15));
        assert_events_have_records(&cluster, "n0");
    }
}

/// Reconstructs `n1`'s record from its Up event and the changes in subsequent Updated events.
fn replay_changes(cluster: &SimCluster, label: &str) -> Record {
    let mut record = Record::default();
    for (_, event) in cluster.events_of(label) {
        match event {
            Event::Up(member) if member.name.as_str() == "n1@sim" => {
                record = Record::clone(&member.record);
            }
            Event::Updated(_, changes) => changes.iter().for_each(|one| apply(one, &mut record)),
            _ => {}
        }
    }
    record
}

fn apply(change: &Change, record: &mut Record) {
    match change {
        Change::Tag { key, old, new } => {
            assert_eq!(record.tags.get(key), old.as_deref());
            record.tags.remove(key);
            record.tags.extend(new.as_ref().map(|value| (key, value)));
        }
        Change::Service { id, old, new } => {
            assert_eq!(record.services.remove(id).as_ref(), old.as_deref());
            if let Some(service) = new {
                record.services.insert(Service::clone(service));
            }
        }
        other => panic!("nobody has made this change: {other}"),
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn replaying_changes_reconstructs_the_current_record() {
    for seed in seeds(5) {
        let mut cluster = cluster_with_records(6, seed);
        cluster.loss(0.3);
        for step in 0..60_u16 {
            let name = format!("k{}", step % 7);
            let edit = match step % 5 {
                0 | 1 => merge(&name, &step.to_string().repeat(200)),
                2 => RecordEdit::RemoveTags(vec![name]),
                3 => RecordEdit::Put(Service::new(&name, step)),
                _ => RecordEdit::Deregister(name),
            };
            cluster.edit_record("n1", edit);
            cluster.run_for(millis(150));
        }
        known_after(&mut cluster, "n1", secs(30));
        for label in ["n0", "n2", "n5"] {
            assert_eq!(replay_changes(&cluster, label), *cluster.known_of("n1", "n1"));
        }
    }
}
