//! Each node reports a crashed member as Down once, and reports no other member as Down.

use chisme_proto::MemberState;
use chisme_sim::{Simulation, few_seeds, millis, secs};

fn formed(nodes: usize, seed: u64) -> Simulation {
    let mut cluster = Simulation::of(nodes, seed);
    cluster.expect_complete_within(secs(5));
    cluster.run_for(secs(15) + millis(seed * 137 % 1_000));
    cluster
}

#[test]
fn crash_is_detected_within_twelve_seconds() {
    for seed in few_seeds(6, 30) {
        let mut cluster = formed(32, seed);
        let victim = format!("n{}", seed % 32);
        let since = cluster.now();
        cluster.crash(&victim);
        cluster.expect_within(secs(12), "all nodes report the crash", Simulation::is_complete);
        cluster.run_for(secs(60));
        assert_eq!(cluster.count(&format!("down {victim}"), since), 31);
        assert_eq!(cluster.count_kind("down", since), 31, "no other member is reported down");
        assert_eq!(cluster.count_kind("up", since), 0);
        let observer = format!("n{}", (seed + 1) % 32);
        let remembered =
            cluster.member(&observer, &victim).expect("the observer keeps a tombstone");
        assert_eq!(remembered.state, MemberState::Down);
    }
}

#[test]
fn survivor_of_two_detects_the_crash() {
    for seed in few_seeds(6, 30) {
        let mut cluster = formed(2, seed);
        cluster.crash("n1");
        cluster.expect_within(secs(12), "n0 is alone", |c| c.up_view("n0").is_empty());
    }
}

#[test]
fn crash_of_a_quarter_is_detected() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(32, seed);
        let since = cluster.now();
        (0..8).for_each(|i| cluster.crash(&format!("n{}", i * 4)));
        cluster.expect_complete_within(secs(40));
        cluster.run_for(secs(30));
        assert_eq!(cluster.count_kind("down", since), 8 * 24, "each survivor reports each crash");
    }
}

#[test]
fn crash_right_after_joining_is_detected() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(8, seed);
        cluster.start("brief");
        cluster.expect_within(secs(5), "n3 knows the new member", |c| {
            c.up_view("n3").contains("brief")
        });
        cluster.crash("brief");
        cluster.expect_complete_within(secs(30));
    }
}
