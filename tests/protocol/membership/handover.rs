//! Members that leave together hand over their leaves and their last records.

use std::time::Duration;

use chisme_proto::{Event, MemberState, MemberView, RecordEdit};
use chisme_sim::{SimCluster, few_seeds, millis, secs, seeds};

fn formed(nodes: usize, seed: u64) -> SimCluster {
    let mut cluster = SimCluster::builder().nodes(nodes).rng_seed(seed).formed();
    cluster.run_for(secs(5));
    cluster
}

fn leave_with_offsets(cluster: &mut SimCluster, label: &str, bytes: usize) {
    let tags = [("offsets".to_owned(), "7".repeat(bytes))];
    cluster.edit_record(label, RecordEdit::SetTags(tags.into()));
    cluster.leave(label);
}

fn has_offsets(member: &MemberView) -> bool {
    member.state == MemberState::Left && member.record.tags.contains_key("offsets")
}

/// Lets all nodes but the first `staying` leave, `gap` apart.
fn expect_clean_scale_down(cluster: &mut SimCluster, staying: usize, gap: Duration) {
    let since = cluster.now();
    let leavers: Vec<String> =
        (staying..cluster.running().len()).map(|n| format!("n{n}")).collect();
    for label in &leavers {
        leave_with_offsets(cluster, label, 1_000);
        cluster.run_for(gap);
    }
    cluster.run_for(secs(15));
    for label in cluster.running() {
        let complete = cluster.members(&label).into_iter().filter(has_offsets).count();
        assert_eq!(complete, leavers.len(), "last records at {label}");
    }
    // Outlast the time for which an old cluster remembers a leave.
    cluster.run_for(secs(60));
    assert_eq!(cluster.count_kind("down", since), 0);
    assert_eq!(cluster.count_kind("up", since), 0);
}

#[test]
fn most_of_20_members_leave_at_once() {
    for seed in few_seeds(6, 60) {
        let staying = 1 + seed as usize % 4;
        expect_clean_scale_down(&mut formed(20, seed), staying, millis(seed % 3));
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn any_number_of_200_members_leave_at_once_in_a_new_or_old_cluster() {
    for seed in few_seeds(2, 7) {
        let staying = [1, 2, 3, 5, 20, 100, 180][seed as usize % 7];
        let mut cluster = formed(staying.min(5), seed);
        if seed % 2 == 0 {
            cluster.add_former_members(800);
        }
        for number in staying.min(5)..200 {
            cluster.start(&format!("n{number}"));
        }
        cluster.expect_complete_within(secs(60));
        cluster.run_for(secs(10));
        expect_clean_scale_down(&mut cluster, staying, Duration::from_micros(seed % 3 * 500));
    }
}

#[test]
fn left_event_has_a_last_record_of_any_size() {
    for (seed, bytes) in seeds(3).zip([10, 1_000, 60_000]) {
        let mut cluster = formed(12, seed);
        leave_with_offsets(&mut cluster, "n5", bytes);
        cluster.run_for(secs(1));
        for label in cluster.running() {
            let (_, last) = cluster.events_of(&label).last().expect("there are events");
            assert!(matches!(last, Event::Left(member) if has_offsets(member)), "{bytes}");
        }
    }
}

#[test]
fn left_event_waits_only_a_second_for_a_last_record() {
    let mut cluster = formed(2, 1);
    let since = cluster.now();
    leave_with_offsets(&mut cluster, "n1", 1_000);
    cluster.kill("n1");
    cluster.run_for(millis(1_010));
    assert_eq!(cluster.changes("n0", since), ["left n1"]);
}

#[test]
fn leave_reaches_the_only_member_that_answers() {
    for seed in seeds(3) {
        let mut cluster = formed(40, seed);
        for number in 2..40 {
            cluster.freeze(&format!("n{number}"));
        }
        leave_with_offsets(&mut cluster, "n1", 1_000);
        cluster.run_for(millis(1_001));
        assert!(!cluster.is_running("n1"));
        assert!(has_offsets(&cluster.member("n0", "n1").expect("a tombstone")));
    }
}

#[test]
fn whole_cluster_stops_before_the_timeout() {
    for seed in seeds(3) {
        let mut cluster = formed(40, seed);
        let since = cluster.now();
        for label in cluster.running() {
            leave_with_offsets(&mut cluster, &label, 1_000);
            cluster.run_for(millis(seed * 2));
        }
        cluster.expect_within(millis(400), "all have stopped", |c| c.running().is_empty());
        assert_eq!(cluster.count_kind("down", since), 0);
    }
}

#[test]
fn leave_right_after_a_partition_reaches_members_that_seemed_down() {
    for seed in seeds(3) {
        let mut cluster = formed(5, seed);
        cluster.isolate("n4");
        cluster.run_for(secs(60));
        cluster.heal();
        cluster.leave("n4");
        cluster.run_for(secs(2));
        for label in cluster.running() {
            let member = cluster.member(&label, "n4").expect("a tombstone");
            assert_eq!(member.state, MemberState::Left, "at {label}");
        }
    }
}

#[test]
fn member_that_was_cut_off_during_a_scale_down_gets_the_last_records() {
    for seed in seeds(6) {
        let mut cluster = formed(12, seed);
        cluster.isolate("n1");
        for number in 2..12 {
            leave_with_offsets(&mut cluster, &format!("n{number}"), 1_000);
        }
        cluster.run_for(millis(1_500));
        cluster.heal();
        cluster.run_for(secs(60));
        assert_eq!(cluster.members("n1").into_iter().filter(has_offsets).count(), 10);
    }
}
