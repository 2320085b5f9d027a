//! Each node reports a crashed member as Down once, and reports no other member as Down.

use chisme_proto::MemberState;
use chisme_sim::{Cluster, few_seeds, millis, secs, seeds};

fn formed(nodes: usize, seed: u64) -> Cluster {
    let mut cluster = Cluster::of(nodes, seed);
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
        cluster.expect_within(secs(12), "all nodes report the crash", Cluster::is_complete);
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

#[test]
fn ten_percent_loss_declares_nobody_down() {
    for seed in seeds(5) {
        let mut cluster = formed(16, seed);
        cluster.loss(0.1);
        let since = cluster.now();
        cluster.run_for(secs(120));
        assert_eq!(cluster.count_kind("down", since), 0);
        cluster.crash("n5");
        cluster.expect_complete_within(secs(30));
    }
}

#[test]
fn member_that_never_returns_is_forgotten() {
    for seed in few_seeds(2, 10) {
        let mut cluster = Cluster::new(seed);
        for number in 0..8 {
            let name = format!("n{number}");
            cluster.setup(&name).config.forget_after = secs(60);
            cluster.start(&name);
        }
        cluster.expect_complete_within(secs(5));
        cluster.crash("n3");
        cluster.expect_within(secs(12), "all nodes report the crash", Cluster::is_complete);
        cluster.run_for(secs(50));
        assert!(cluster.member("n0", "n3").is_some());
        cluster.run_for(secs(30));
        assert!(cluster.member("n0", "n3").is_none());
        // It joins as any other node.
        cluster.start("n3");
        cluster.expect_complete_within(secs(10));
    }
}

/// Somebody has given up members that were only cut off. They and the others correct that as any other Down.
#[test]
fn forgotten_member_that_was_cut_off_returns() {
    let cases: [(&[&str], &str, &str); 4] = [
        (&["n4"], "n4", "n0"),
        (&["n4"], "n0", "n4"),
        (&["n0", "n1", "n5"], "n0", "n2"),
        (&["n0", "n1", "n5"], "n2", "n0"),
    ];
    for (away, by, forgotten) in cases {
        for seed in few_seeds(2, 10) {
            let mut cluster = Cluster::of(6, seed);
            cluster.expect_complete_within(secs(5));
            cluster.partition(away);
            cluster.expect_within(secs(20), "it is down", |cluster| {
                !cluster.up_view(by).contains(forgotten)
            });
            cluster.run_for(secs(10));
            cluster.forget(by, forgotten);
            cluster.run_for(secs(2));
            let begun = cluster.now();
            cluster.heal();
            cluster.expect_complete_within(secs(10));
            cluster.run_for(secs(10));
            assert_eq!(cluster.count(&format!("down {forgotten}"), begun), 0, "{away:?} {by}");
        }
    }
}

#[test]
fn forgotten_member_that_was_frozen_returns() {
    for seed in few_seeds(2, 10) {
        let mut cluster = Cluster::of(6, seed);
        cluster.expect_complete_within(secs(5));
        cluster.freeze("n3");
        cluster
            .expect_within(secs(20), "it is down", |cluster| !cluster.up_view("n0").contains("n3"));
        cluster.forget("n0", "n3");
        cluster.run_for(secs(2));
        cluster.thaw("n3");
        cluster.expect_complete_within(secs(10));
    }
}
