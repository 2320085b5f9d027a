//! Datagrams that are still queued on a link or in a buffer when their sender crashes must not
//! revive the sender. The leaves among them still count.

use chisme_sim::{FaultId, SimCluster, few_seeds, micros, millis, secs, seeds};

fn formed(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::of(8, seed);
    cluster.expect_complete_within(secs(5));
    cluster.run_for(secs(10));
    cluster
}

/// Checks that n0 reported n3 as down and never reported it as up afterwards.
fn assert_stays_down(cluster: &mut SimCluster, since: chisme_proto::Instant) {
    cluster.expect_complete_within(secs(10));
    cluster.run_for(secs(10));
    let about_n3 = |change: &String| change.ends_with(" n3") && !change.starts_with("suspect");
    let mut seen = cluster.changes("n0", since);
    seen.retain(about_n3);
    assert_eq!(seen, ["down n3"]);
}

#[test]
#[ignore = "slow: a long simulation"]
fn stale_datagrams_revive_nobody_after_silence() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(seed);
        let since = cluster.now();
        let clog =
            cluster.begin_fault("link = { from = 'rest', to = 'node[0]', is = { clog = true } }");
        // Freeze n3 until it is suspected. When it resumes, it refutes the suspicion, and its alive
        // updates queue up on the clogged links.
        cluster.freeze("n3");
        cluster.run_for(secs(3));
        cluster.thaw("n3");
        cluster.run_for(secs(2));
        cluster.power_off("n3");
        cluster.run_for(secs(40));
        cluster.end_fault(clog);
        assert_stays_down(&mut cluster, since);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn stale_datagrams_revive_nobody_after_merge() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(seed);
        let since = cluster.now();
        let clog = cluster
            .begin_fault("link = { from = 'node[3]', to = 'node[0]', is = { clog = true } }");
        // Run until n3 has probed every member so that a probe is queued on the clogged link.
        cluster.run_for(secs(9));
        cluster.isolate("n0");
        cluster.run_for(millis(500));
        cluster.power_off("n3");
        cluster.run_for(secs(40));
        cluster.heal();
        cluster.expect_within(secs(20), "n0 returns", |c| c.up_view("n0").len() == 6);
        cluster.end_fault(clog);
        assert_stays_down(&mut cluster, since);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn stale_broadcast_revives_nobody() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(seed);
        let since = cluster.now();
        cluster.isolate("n3");
        cluster.run_for(secs(8));
        // Freeze n0 so that the broadcast announcing that n3 has rejoined stays in n0's socket
        // buffer.
        cluster.freeze("n0");
        cluster.heal();
        cluster.run_for(secs(3));
        cluster.power_off("n3");
        cluster.run_for(secs(40));
        cluster.thaw("n0");
        assert_stays_down(&mut cluster, since);
    }
}

/// When n3 crashes, relative to the fault that keeps n1 from reading its socket.
#[derive(Clone, Copy)]
enum Crash {
    /// n1 knows that n3 is down.
    BeforeTheFault,
    /// n1 still lists n3's first process as up.
    DuringTheFault,
}

const UNNOTICED_RESTARTS: [(&str, Crash); 4] = [
    ("freeze = 'node[1]'", Crash::BeforeTheFault),
    ("freeze = 'node[1]'", Crash::DuringTheFault),
    ("stall = 'node[1]'", Crash::BeforeTheFault),
    ("stall = 'node[1]'", Crash::DuringTheFault),
];

/// Crashes n3, then restarts it while `fault` keeps n1 from reading its socket.
fn restart_unnoticed(fault: &str, crash: Crash, seed: u64) -> (SimCluster, FaultId) {
    let mut cluster = formed(seed);
    if let Crash::BeforeTheFault = crash {
        cluster.power_off("n3");
        cluster.expect_complete_within(secs(15));
    }
    let fault = cluster.begin_fault(fault);
    if let Crash::DuringTheFault = crash {
        cluster.run_for(secs(1));
        cluster.power_off("n3");
    }
    cluster.start("n3");
    cluster.run_for(secs(15));
    (cluster, fault)
}

#[test]
#[ignore = "slow: a long simulation"]
fn stale_restart_revives_nobody() {
    for (fault, crash) in UNNOTICED_RESTARTS {
        for seed in few_seeds(4, 20) {
            let (mut cluster, fault) = restart_unnoticed(fault, crash, seed);
            let since = cluster.now();
            cluster.power_off("n3");
            cluster.run_for(secs(40));
            cluster.end_fault(fault);
            cluster.expect_complete_within(secs(10));
            cluster.run_for(secs(10));
            assert!(!cluster.changes("n1", since).contains(&"up n3".to_owned()));
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn restart_during_a_silence_is_noticed_afterwards() {
    for (fault, crash) in UNNOTICED_RESTARTS {
        for seed in few_seeds(4, 20) {
            let (mut cluster, fault) = restart_unnoticed(fault, crash, seed);
            let session = cluster.member("n0", "n3").expect("n3 has rejoined").session;
            cluster.end_fault(fault);
            cluster.expect_within(secs(3), "n1 sees the new process of n3", |cluster| {
                let n3 = cluster.member("n1", "n3");
                n3.is_some_and(|n3| n3.session == session && n3.state.is_up())
            });
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn stale_join_introduces_nobody() {
    for fault in ["freeze = 'node[1]'", "stall = 'node[1]'"] {
        for seed in few_seeds(4, 20) {
            let mut cluster = formed(seed);
            let since = cluster.now();
            let fault = cluster.begin_fault(fault);
            cluster.run_for(secs(1));
            cluster.start("n8");
            cluster.run_for(secs(15));
            cluster.power_off("n8");
            cluster.run_for(secs(40));
            cluster.end_fault(fault);
            cluster.expect_complete_within(secs(10));
            cluster.run_for(secs(10));
            assert!(!cluster.changes("n1", since).contains(&"up n8".to_owned()));
        }
    }
}

/// The seed, n0, answers a restarted node only after probing its previous process for half a
/// second. So its Welcome arrives during the freeze.
#[test]
#[ignore = "slow: a long simulation"]
fn node_that_freezes_while_joining_reports_no_dead_process() {
    for dead in ["n0", "n3"] {
        for seed in few_seeds(4, 20) {
            let mut cluster = formed(seed);
            cluster.power_off("n1");
            cluster.start("n1");
            cluster.run_for(millis(400));
            let since = cluster.now();
            cluster.freeze("n1");
            cluster.run_for(secs(8));
            cluster.power_off(dead);
            cluster.run_for(secs(40));
            cluster.thaw("n1");
            cluster.expect_complete_within(secs(60));
            assert!(!cluster.changes("n1", since).contains(&format!("up {dead}")));
        }
    }
}

#[test]
fn seed_that_freezes_during_a_handshake_reports_no_dead_newcomer() {
    for seed in 1..=24 {
        let mut cluster = SimCluster::of(3, seed);
        cluster.expect_complete_within(secs(5));
        cluster.start("n3");
        cluster.run_for(micros(400 * seed));
        cluster.freeze("n0");
        cluster.run_for(secs(2));
        cluster.kill("n3");
        cluster.run_for(millis(3_100));
        let since = cluster.now();
        cluster.thaw("n0");
        cluster.run_for(secs(5));
        assert_eq!(cluster.count("up n3", since), 0, "seed {seed}");
    }
}

/// Partitions off the last `away` nodes for 40 s. Near the end, n0 receives nothing for 4 s.
fn partition_with_a_silence(nodes: usize, away: usize, seed: u64) -> SimCluster {
    let mut cluster = SimCluster::of(nodes, seed);
    cluster.expect_complete_within(secs(5));
    let away: Vec<String> = (nodes - away..nodes).map(|n| format!("n{n}")).collect();
    cluster.partition(&away.iter().map(String::as_str).collect::<Vec<_>>());
    cluster.run_for(secs(31));
    let clog =
        cluster.begin_fault("link = { from = 'rest', to = 'node[0]', is = { clog = true } }");
    cluster.run_for(secs(4));
    cluster.end_fault(clog);
    cluster.run_for(secs(5));
    cluster
}

#[test]
#[ignore = "slow: a long simulation"]
fn node_accepts_updates_after_a_silence() {
    // After the partition heals, n0 still cannot reach n20. In the first case, n20 rejoins along
    // with six other nodes that n0 can reach. In the second case, n20 rejoins alone.
    for (away, time) in [(7, secs(5)), (1, secs(12))] {
        for seed in few_seeds(2, 8) {
            let mut cluster = partition_with_a_silence(21, away, seed);
            cluster.heal();
            cluster.begin_fault("partition_oneway = { from = 'node[0]', to = 'node[20]' }");
            cluster.begin_fault("partition_oneway = { from = 'node[20]', to = 'node[0]' }");
            cluster.expect_within(time, "n0 learns of n20 from others", |c| {
                c.up_view("n0").contains("n20")
            });
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn silence_does_not_delay_the_merge() {
    for seed in seeds(3) {
        let mut cluster = partition_with_a_silence(96, 32, seed);
        cluster.heal();
        cluster.expect_complete_within(secs(5));
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn cluster_recovers_quickly_after_total_outage() {
    for seed in few_seeds(1, 5) {
        let mut cluster = SimCluster::of(48, seed);
        cluster.expect_complete_within(secs(5));
        let outage =
            cluster.begin_fault("link = { from = 'all', to = 'all', is = { loss = 1.0 } }");
        cluster.run_for(secs(60));
        cluster.end_fault(outage);
        cluster.expect_complete_within(secs(5));
    }
}

#[test]
fn graceful_restart_during_a_pause_is_a_leave() {
    // Among 20 nodes, the paused node often hears of the leave only from other members.
    for nodes in [2, 4, 20] {
        for seed in few_seeds(3, 10) {
            let mut cluster = SimCluster::of(nodes, seed);
            cluster.run_for(secs(10));
            let since = cluster.now();
            let paused = format!("n{}", 1 + seed % (nodes as u64 - 1));
            cluster.freeze(&paused);
            cluster.leave("n0");
            cluster.run_for(secs(2));
            cluster.start("n0");
            cluster.run_for(secs(5));
            cluster.thaw(&paused);
            cluster.run_for(secs(20));
            assert_eq!(cluster.comings_and_goings(&paused, since), ["left n0", "up n0"]);
        }
    }
}

#[test]
fn all_peers_may_leave_during_a_pause() {
    for seed in few_seeds(3, 20) {
        let mut cluster = formed(seed);
        let since = cluster.now();
        cluster.freeze("n0");
        (1..8).for_each(|peer| cluster.leave(&format!("n{peer}")));
        cluster.run_for(secs(9));
        cluster.thaw("n0");
        cluster.run_for(secs(20));
        let changes = cluster.comings_and_goings("n0", since);
        assert!(changes.iter().all(|change| change.starts_with("left")), "{changes:?}");
        assert_eq!(changes.len(), 7);
    }
}
