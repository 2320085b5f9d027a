//! Tests process exits on hosts that stay up, as well as lifelines that break for other reasons.

use chisme_proto::{Command, Instant};
use chisme_sim::{SimCluster, few_seeds, millis, secs, seeds};

fn formed(nodes: usize, seed: u64) -> SimCluster {
    let mut cluster = SimCluster::new(seed);
    for n in 0..nodes {
        cluster.start(&format!("n{n}"));
    }
    cluster.expect_complete_within(secs(5));
    cluster.run_for(secs(15));
    cluster
}

#[track_caller]
fn assert_no_suspicion(cluster: &SimCluster, since: Instant) {
    assert_eq!((cluster.count_kind("suspect", since), cluster.count_kind("down", since)), (0, 0));
}

#[test]
#[ignore = "slow: a long simulation"]
fn all_nodes_detect_a_killed_process_within_50_ms() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(64, seed);
        let since = cluster.now();
        cluster.kill("n5");
        cluster.expect_within(millis(50), "all know of the crash", |cluster| {
            cluster.count("down n5", since) == 63
        });
        cluster.run_for(secs(10));
        assert_eq!(cluster.count_kind("down", since), 63, "nobody else is down");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn killing_a_quarter_of_the_nodes_is_detected_within_500_ms() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(64, seed);
        let since = cluster.now();
        (0..16).for_each(|n| cluster.kill(&format!("n{}", n * 3)));
        cluster.expect_within(millis(500), "all know of all", |cluster| {
            cluster.running().iter().all(|label| cluster.view_of(label).len() == 48)
        });
        cluster.run_for(secs(10));
        assert_eq!(cluster.count_kind("down", since), 48 * 16, "nobody else is down");
    }
}

/// A crash is broadcast only briefly. A member that was isolated at the time catches up through
/// anti-entropy.
#[test]
#[ignore = "slow: a long simulation"]
fn member_that_missed_a_crash_learns_of_it_soon() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(32, seed);
        let since = cluster.now();
        cluster.isolate("n9");
        cluster.kill("n5");
        cluster.run_for(millis(400));
        cluster.heal();
        cluster.expect_within(secs(2), "the isolated member knows, too", |cluster| {
            cluster.count("down n5", since) == 31
        });
    }
}

/// Liveness is determined solely by UDP probes, so a firewall that breaks TCP must not cause any
/// suspicion.
#[test]
#[ignore = "slow: a long simulation"]
fn tcp_faults_cause_no_suspicion() {
    for tcp in ["reset", "block", "forget"] {
        for seed in seeds(5) {
            let mut cluster = formed(32, seed);
            let since = cluster.now();
            let fault = format!("link = {{ from = 'all', to = 'all', is = {{ tcp = '{tcp}' }} }}");
            cluster.begin_fault(fault.as_str());
            cluster.run_for(secs(60));
            assert_no_suspicion(&cluster, since);
            cluster.kill("n7");
            let known = |cluster: &SimCluster| cluster.count("down n7", since) == 31;
            assert!(cluster.run_until(secs(20), known), "{tcp}: everything works as without TCP");
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn lifelines_return_soon_after_a_firewall_has_reset_them() {
    for (seed, tcp) in few_seeds(2, 10).flat_map(|seed| [(seed, "reset"), (seed, "block")]) {
        let mut cluster = formed(8, seed);
        let fault =
            |tcp| format!("link = {{ from = 'all', to = 'all', is = {{ tcp = '{tcp}' }} }}");
        let firewall = [
            cluster.begin_fault(fault("reset").as_str()),
            cluster.begin_fault(fault(tcp).as_str()),
        ];
        cluster.run_for(secs(300));
        firewall.into_iter().for_each(|fault| _ = cluster.end_fault(fault));
        cluster.run_for(secs(11));
        let since = cluster.now();
        cluster.kill("n5");
        cluster.expect_within(millis(50), "all know of the crash", |cluster| {
            cluster.count("down n5", since) == 7
        });
    }
}

/// In a pair, the survivor's one lifeline is all that can see the crash. With no other member to
/// confirm it, that takes 0.1 s even on a good network.
#[test]
fn lifelines_return_soon_after_heavy_packet_loss() {
    for seed in seeds(20) {
        let mut cluster = formed(2, seed);
        cluster.loss(0.7);
        cluster.restart("n0");
        cluster.run_for(secs(15));
        cluster.loss(0.0);
        cluster.run_for(secs(11));
        let since = cluster.now();
        cluster.kill("n1");
        cluster.expect_within(millis(150), "n0 knows of the crash", |cluster| {
            cluster.count("down n1", since) == 1
        });
    }
}

/// n0's firewall rejects traffic from every member except n1. To the rejected members, it looks as
/// if n0's process has exited.
#[test]
#[ignore = "slow: a long simulation"]
fn member_allowed_through_a_firewall_reports_no_down() {
    for seed in few_seeds(4, 20) {
        for nodes in [6, 32] {
            let mut cluster = formed(nodes, seed);
            let since = cluster.now();
            cluster.begin_fault(
                "link = { from = 'node[2..]', to = 'node[0]', is = { reject = true } }",
            );
            cluster.run_for(secs(70));
            assert_eq!(cluster.comings_and_goings("n1", since), Vec::<String>::new());
            cluster.assert_complete();
        }
    }
}

/// The latency in this test is so high that an indirect probe takes longer than the detector's
/// shortest timeouts.
#[test]
#[ignore = "slow: a long simulation"]
fn firewall_of_a_distant_member_causes_no_down() {
    for seed in few_seeds(3, 10) {
        for rejected in 2..8 {
            let mut cluster = formed(8, seed);
            cluster.begin_fault("link = { from = 'node[0]', to = 'rest', both_ways = true, is = { latency = '75ms' } }");
            let since = cluster.now();
            let link = format!(
                "link = {{ from = 'node[{rejected}]', to = 'node[0]', is = {{ reject = true }} }}"
            );
            cluster.begin_fault(link.as_str());
            cluster.run_for(secs(20));
            assert_eq!(cluster.count_kind("down", since), 0, "n{rejected} is rejected");
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn nodes_that_leave_at_once_are_never_down() {
    for (seed, step) in few_seeds(4, 20).flat_map(|seed| [(seed, 1), (seed, 2)]) {
        let mut cluster = formed(32, seed);
        let since = cluster.now();
        for n in (0..32).step_by(step) {
            cluster.command(&format!("n{n}"), Command::Leave);
            cluster.run_for(millis(1));
        }
        cluster.run_for(secs(10));
        assert_eq!(cluster.count_kind("down", since), 0);
        assert_eq!(cluster.running().len(), 32 - 32 / step);
    }
}

/// Peers probe the old process before they accept its replacement, so some of them may suspect n5
/// in the meantime.
#[test]
#[ignore = "slow: a long simulation"]
fn immediate_restart_is_detected_within_two_seconds() {
    for seed in few_seeds(4, 20) {
        let mut cluster = formed(32, seed);
        let since = cluster.now();
        cluster.kill("n5");
        cluster.start("n5");
        cluster.expect_within(secs(2), "all see the new process", |cluster| {
            cluster.count("up n5", since) == 31
        });
        cluster.run_for(secs(10));
        assert_eq!(cluster.count("down n5", since), 31);
        assert_eq!(cluster.count_kind("suspect", since), cluster.count("suspect n5", since));
    }
}

/// Returns how many lifelines have been opened, and how many have ended, in the whole cluster.
fn lifeline_counts(cluster: &SimCluster) -> (u64, u64) {
    let mut opened = 0;
    let mut ended = 0;
    for label in cluster.running() {
        let counters = cluster.counters(&label);
        opened += counters.lifelines_opened;
        ended += counters.lifelines_ended;
    }
    (opened, ended)
}

#[test]
fn frozen_process_keeps_its_lifelines() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(16, seed);
        let since = cluster.now();
        let (opened, ended) = lifeline_counts(&cluster);
        assert!(opened > ended, "the cluster has lifelines");
        cluster.freeze("n3");
        cluster.run_for(millis(2_900));
        cluster.thaw("n3");
        cluster.run_for(secs(10));
        assert_eq!(lifeline_counts(&cluster), (opened, ended), "no lifeline was replaced");
        assert_eq!(cluster.count_kind("down", since), 0);
    }
}
