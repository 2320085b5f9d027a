//! The member table has a limit, and memory stays bounded when many members join and leave.

use chisme_sim::{SimCluster, millis, secs, seeds};

/// Maximum number of tombstones older than a minute in a small cluster.
const TOMBSTONES: usize = 256;

/// Maximum number of replay windows in a small cluster.
const WINDOWS: usize = 2_048;

#[test]
#[ignore = "slow: a long simulation"]
fn short_lived_members_leave_bounded_state() {
    for seed in seeds(1) {
        let mut cluster = SimCluster::of(4, seed);
        cluster.expect_complete_within(secs(5));
        for wave in 0..60 {
            let labels: Vec<String> = (0..40).map(|i| format!("pod-{wave}-{i}")).collect();
            labels.iter().for_each(|label| cluster.start(label));
            cluster.run_for(millis(1_500));
            for (i, label) in labels.iter().enumerate() {
                if i % 20 == 0 {
                    cluster.power_off(label);
                } else {
                    cluster.leave(label);
                }
                cluster.run_for(millis(30));
            }
            cluster.run_for(secs(3));
            for label in ["n0", "n1", "n2", "n3"] {
                let status = cluster.status(label);
                // Twelve waves cover the last minute.
                let allowed = TOMBSTONES + 12 * labels.len();
                assert!(status.tombstones <= allowed, "wave {wave}, {label}: {status:?}");
                assert!(status.windows <= WINDOWS, "wave {wave}, {label}: {status:?}");
            }
        }
        cluster.expect_complete_within(secs(60));
        assert!(cluster.counters("n0").tombstones_forgotten > 0);
        let since = cluster.now();
        cluster.run_for(secs(60));
        cluster.assert_quiet(since, &[]);
        cluster.run_for(secs(2));
        assert_eq!(cluster.status("n0").tombstones, TOMBSTONES);
    }
}

#[test]
fn full_member_table_rejects_newcomers() {
    for seed in seeds(5) {
        let mut cluster = SimCluster::new(seed);
        cluster.setup("n0").config.max_members = 4;
        for i in 0..8 {
            cluster.start(&format!("n{i}"));
            cluster.run_for(millis(500));
        }
        cluster.run_for(secs(10));
        assert!(cluster.members("n0").len() <= 4, "{:?}", cluster.members("n0"));
        assert!(cluster.counters("n0").members_turned_away > 0);
    }
}

#[test]
fn full_member_table_rejects_returning_members() {
    for seed in seeds(5) {
        let mut cluster = SimCluster::new(seed);
        cluster.setup("late").config.max_members = 4;
        for label in ["n0", "n1", "n2", "n3", "n4"] {
            cluster.setup(label).config.max_members = 4;
            cluster.start(label);
        }
        cluster.expect_complete_within(secs(10));
        cluster.power_off("n4");
        cluster.run_for(secs(20));
        cluster.start("late");
        cluster.run_for(secs(10));
        assert!(cluster.up_view("n0").contains("late"));
        cluster.start("n4");
        cluster.run_for(secs(10));
        assert_eq!(cluster.up_view("n0").len(), 4, "{:?}", cluster.up_view("n0"));
    }
}

#[test]
fn left_members_do_not_block_newcomers() {
    for seed in seeds(5) {
        let mut cluster = SimCluster::new(seed);
        for i in 0..3 {
            cluster.setup(&format!("n{i}")).config.max_members = 4;
            cluster.start(&format!("n{i}"));
        }
        cluster.expect_complete_within(secs(5));
        for i in 0..10 {
            let label = format!("pod-{i}");
            cluster.start(&label);
            cluster.expect_complete_within(secs(10));
            cluster.leave(&label);
            cluster.run_for(secs(2));
        }
    }
}

#[test]
fn rejected_nodes_do_not_block_newcomers() {
    for seed in seeds(1) {
        let mut cluster = SimCluster::of(3, seed);
        cluster.expect_complete_within(secs(5));
        for i in 0..WINDOWS / 2 + 10 {
            let label = format!("stranger-{i}");
            cluster.setup(&label).config.versions = chisme_proto::variants::version_range(3, 4);
            cluster.start(&label);
            cluster.run_for(millis(30));
            cluster.power_off(&label);
        }
        assert!(cluster.counters("n0").refusals > 1_024);
        cluster.start("late");
        cluster.expect_complete_within(secs(10));
    }
}
