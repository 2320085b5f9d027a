//! A cluster that has seen many members come and go works like a new one.

use chisme_proto::{Kind, Rejection};
use chisme_sim::{SimCluster, few_seeds, secs, seeds};

use super::idle_traffic::sent;

fn formed(nodes: usize, seed: u64) -> SimCluster {
    SimCluster::builder().nodes(nodes).rng_seed(seed).formed()
}

/// Returns the mean bytes per second of a node, from 90 s after now.
fn traffic_at_rest(cluster: &mut SimCluster) -> u64 {
    cluster.run_for(secs(90));
    let before = total_sent(cluster);
    cluster.run_for(secs(60));
    (total_sent(cluster) - before) / 60 / cluster.running().len() as u64
}

fn total_sent(cluster: &SimCluster) -> u64 {
    cluster.running().iter().map(|label| sent(&cluster.counters(label))).sum()
}

#[test]
#[ignore = "slow: a long simulation"]
fn traffic_after_2000_pods_is_at_most_half_as_much_again() {
    for nodes in [3, 12] {
        let mut cluster = formed(nodes, 1);
        let new = traffic_at_rest(&mut cluster);
        cluster.add_former_members(2_000);
        let old = traffic_at_rest(&mut cluster);
        assert!(old <= new * 3 / 2, "{nodes} nodes: {new} B/s, then {old} B/s");
    }
}

#[test]
fn one_dead_member_among_three_costs_little_even_if_it_is_the_seed() {
    for dead in ["n0", "n1"] {
        let mut cluster = formed(3, 1);
        let before = traffic_at_rest(&mut cluster);
        cluster.power_off(dead);
        let after = traffic_at_rest(&mut cluster);
        assert!(after <= before * 3 / 2, "{dead}: {before} B/s, then {after} B/s");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn partitions_heal_without_seeds_among_50_dead_members() {
    for seed in few_seeds(2, 10) {
        let mut cluster = formed(4, seed);
        cluster.add_former_members(150);
        cluster.set_seed_nodes(&[]);
        cluster.run_for(secs(90));
        for (length, limit) in [(60, 2), (100 + 7 * seed, 60), (3_600, 60)] {
            cluster.partition(&["n0", "n1"]);
            cluster.run_for(secs(length));
            cluster.heal();
            cluster.expect_complete_within(secs(limit));
        }
    }
}

#[test]
fn partition_by_a_rejecting_firewall_heals_without_seeds() {
    for seed in seeds(3) {
        let mut cluster = formed(4, seed);
        cluster.set_seed_nodes(&[]);
        cluster.run_for(secs(5));
        cluster.begin_fault("link = { from = 'first(2)', to = 'rest', is = { reject = true } }");
        cluster.run_for(secs(600));
        cluster.heal();
        cluster.expect_complete_within(secs(60));
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn restarted_node_without_seeds_is_found_within_90_s_among_256_dead_members() {
    let mut cluster = formed(3, 1);
    cluster.add_former_members(800);
    cluster.set_seed_nodes(&[]);
    for downtime in (100..200).step_by(9) {
        cluster.kill("n2");
        cluster.run_for(secs(downtime));
        cluster.start("n2");
        cluster.expect_complete_within(secs(90));
    }
}

#[test]
fn first_contact_needs_no_handshake_after_a_member_was_forgotten() {
    let builder = SimCluster::builder().nodes(64).rng_seed(1);
    let mut cluster = builder.configure(|_, setup| setup.config.forget_after = secs(60)).formed();
    cluster.add_former_members(6);
    cluster.run_for(secs(180));
    for label in cluster.running() {
        assert_eq!(cluster.status(&label).tombstones, 0, "{label}");
        assert_eq!(cluster.counters(&label).rejected(Rejection::Replayed), 0, "{label}");
    }
}

#[test]
fn replayed_redial_gets_one_answer_that_is_no_longer() {
    let mut cluster = formed(3, 1);
    cluster.kill("n2");
    cluster.record_datagrams();
    cluster.run_for(secs(10));
    let mut from_n0 = cluster.recorded().iter().filter(|one| one.from == cluster.address("n0"));
    let redial = from_n0.find(|one| one.bytes[1] == Kind::Redial as u8).expect("a redial").clone();
    let victim = "192.0.2.1:53".parse().expect("an address");
    for _ in 0..10 {
        cluster.inject(victim, "n1", &redial.bytes);
    }
    cluster.run_for(secs(10));
    let answers: Vec<_> = cluster.recorded().iter().filter(|one| one.to == victim).collect();
    assert_eq!(answers.len(), 1);
    assert!(answers[0].bytes.len() <= redial.bytes.len());
}

/// The seed name lists only the pod of a service that is scaled to zero and back.
#[test]
fn new_seed_is_found_soon_after_the_only_seed_has_left() {
    for seed in few_seeds(3, 20) {
        let mut cluster = SimCluster::new(seed);
        cluster.setup("old");
        cluster.setup("new");
        cluster.set_seed_nodes(&["old"]);
        for label in ["old", "proxy-1", "proxy-2"] {
            cluster.start(label);
        }
        cluster.expect_complete_within(secs(1));
        cluster.leave("old");
        cluster.run_for(secs(3));
        cluster.set_seed_nodes(&["new"]);
        cluster.start("new");
        cluster.expect_complete_within(secs(15));
    }
}
