//! A node becomes ready only in the right cluster. In these tests, the seed resolves to every node,
//! like a Kubernetes headless service, and odd random seeds turn on `require_seeds`.

use std::assert_matches;

use chisme_proto::NotReady;
use chisme_sim::{SimCluster, few_seeds, keys, millis, secs, seeds};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

const GOOD: [&str; 3] = ["g0", "g1", "g2"];
const BAD: [&str; 5] = ["b0", "b1", "b2", "b3", "b4"];

/// Sets up all machines without starting them. The `BAD` machines get the wrong cookie and the
/// lower addresses.
fn machines(seed: u64) -> SimCluster {
    let mut cluster = SimCluster::new(seed);
    for label in BAD {
        cluster.setup(label).config.keys = keys(&"0d".repeat(32), "default");
    }
    let all = [&BAD[..], &GOOD].concat();
    for label in &all {
        cluster.setup(label).config.require_seeds = seed % 2 == 1;
    }
    cluster.set_seed_nodes(&all);
    cluster
}

fn is_ready(cluster: &SimCluster, label: &str) -> bool {
    cluster.is_running(label) && cluster.connectivity(label).not_ready.is_none()
}

fn are_ready(cluster: &SimCluster, labels: &[&str]) -> bool {
    labels.iter().all(|label| is_ready(cluster, label))
}

fn is_any_ready(cluster: &SimCluster, labels: &[&str]) -> bool {
    labels.iter().any(|label| is_ready(cluster, label))
}

fn start_all(cluster: &mut SimCluster, labels: &[&str]) {
    for label in labels {
        cluster.start(label);
    }
}

fn with_good_nodes(seed: u64) -> SimCluster {
    let mut cluster = machines(seed);
    start_all(&mut cluster, &GOOD);
    cluster.expect_within(secs(30), "the good nodes are ready", |c| are_ready(c, &GOOD));
    cluster
}

#[test]
#[ignore = "slow: a long simulation"]
fn strangers_never_become_ready_under_random_faults() {
    for seed in few_seeds(10, 100) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut cluster = with_good_nodes(seed);
        for _ in 0..40 {
            let bad = BAD[rng.random_range(0..BAD.len())];
            let good = GOOD[rng.random_range(0..GOOD.len())];
            match rng.random_range(0..5) {
                0 | 1 if !cluster.is_running(bad) => cluster.start(bad),
                0 => cluster.restart(bad),
                1 => cluster.kill(bad),
                2 => cluster.loss(rng.random_range(0.0..0.1)),
                _ => {
                    cluster.restart(good);
                    cluster.expect_within(secs(20), "it is ready", |c| is_ready(c, good));
                }
            }
            let pause = millis(rng.random_range(0..15_000));
            assert!(!cluster.run_until(pause, |c| is_any_ready(c, &BAD)), "seed {seed}");
            assert!(are_ready(&cluster, &GOOD), "seed {seed}");
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn stuck_strangers_do_not_block_a_restart_of_all_good_nodes() {
    for (seed, downtime) in seeds(10).flat_map(|seed| [(seed, secs(5)), (seed, secs(30))]) {
        let mut cluster = with_good_nodes(seed);
        start_all(&mut cluster, &BAD);
        cluster.run_for(secs(30 + seed));
        assert_matches!(cluster.connectivity("b0").not_ready, Some(NotReady::SeedIgnoresNode(_)));
        for label in GOOD {
            cluster.kill(label);
        }
        cluster.run_for(downtime);
        start_all(&mut cluster, &GOOD);
        let case = format!("seed {seed}, down for {downtime:?}");
        assert!(!cluster.run_until(secs(180), |c| is_any_ready(c, &BAD)), "{case}");
        assert!(are_ready(&cluster, &GOOD), "{case}");
    }
}

#[test]
fn rejection_counts_for_60_s() {
    let mut cluster = with_good_nodes(1);
    cluster.set_seed_nodes(&["g0", "b0"]);
    cluster.start("b0");
    cluster.expect_within(secs(10), "g0 rejects b0", |c| {
        matches!(c.connectivity("b0").not_ready, Some(NotReady::SeedIgnoresNode(_)))
    });
    // From now on, only the memory of the rejection keeps `b0` from starting its own cluster.
    cluster.set_seed_nodes(&["b0"]);
    // The rejection may be up to 10 ms old, because that is how often conditions are checked.
    assert!(!cluster.run_until(secs(60) - millis(11), |c| is_ready(c, "b0")));
    // The node notices the expiry no later than at its next seed lookup.
    cluster.expect_within(secs(19), "b0 is ready", |c| is_ready(c, "b0"));
}

#[test]
fn strangers_become_ready_when_the_old_cluster_is_gone() {
    let mut cluster = with_good_nodes(1);
    start_all(&mut cluster, &BAD);
    cluster.run_for(secs(30));
    for label in GOOD {
        cluster.leave(label);
    }
    cluster.expect_within(secs(100), "the new cluster is ready", |c| are_ready(c, &BAD));
}

#[test]
#[ignore = "slow: a long simulation"]
fn only_one_of_two_groups_becomes_ready_whenever_they_start() {
    for (first, second) in [(&GOOD[..], &BAD[..]), (&BAD, &GOOD)] {
        for step in 0..40 {
            let mut cluster = machines(step);
            start_all(&mut cluster, first);
            cluster.run_for(millis(step * 310));
            start_all(&mut cluster, second);
            cluster.run_for(secs(120));
            let (winner, loser) =
                if is_any_ready(&cluster, first) { (first, second) } else { (second, first) };
            assert!(are_ready(&cluster, winner) && !is_any_ready(&cluster, loser), "step {step}");
        }
    }
}

/// The only pod with the right cookie is evicted, and its replacement appears in DNS 15 s later.
/// The pod with the wrong cookie must stay unready throughout, even while the replacement waits for
/// its former peers (`had_peers`).
#[test]
fn lone_stranger_does_not_take_over_from_a_lone_good_node() {
    for seed in seeds(10) {
        let mut cluster = machines(seed);
        cluster.set_seed_nodes(&["g0"]);
        cluster.start("g0");
        cluster.run_for(secs(1));
        cluster.set_seed_nodes(&["g0", "b0"]);
        cluster.start("b0");
        cluster.run_for(secs(70 + seed));
        cluster.kill("g0");
        cluster.set_seed_nodes(&["b0"]);
        assert!(!cluster.run_until(secs(15), |c| is_ready(c, "b0")), "seed {seed}");
        cluster.set_seed_nodes(&["g1", "b0"]);
        cluster.setup("g1").config.had_peers = true;
        cluster.start("g1");
        assert!(!cluster.run_until(secs(180), |c| is_ready(c, "b0")), "seed {seed}");
        assert!(is_ready(&cluster, "g1"), "seed {seed}");
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn stranger_that_starts_while_the_last_good_node_restarts_stays_unready() {
    for seed in seeds(10) {
        let mut cluster = with_good_nodes(seed);
        cluster.start("b4");
        cluster.run_for(secs(30 + seed));
        for label in GOOD {
            cluster.kill(label);
        }
        cluster.start("b0");
        cluster.run_for(secs(2));
        cluster.start("g0");
        assert!(!cluster.run_until(secs(180), |c| is_any_ready(c, &BAD)), "seed {seed}");
        assert!(is_ready(&cluster, "g0"), "seed {seed}");
    }
}

#[test]
fn nodes_that_start_together_do_not_wait_if_all_seeds_answer() {
    let mut cluster = machines(1);
    cluster.set_seed_nodes(&GOOD);
    start_all(&mut cluster, &GOOD);
    cluster.expect_within(secs(1), "all are ready", |c| are_ready(c, &GOOD));
}

#[test]
#[ignore = "slow: a long simulation"]
fn nodes_keep_resolving_quickly_while_no_seed_is_a_member() {
    for seed in seeds(10) {
        let mut cluster = SimCluster::builder().nodes(3).rng_seed(seed).formed();
        cluster.run_for(secs(100));
        cluster.leave("n0");
        cluster.run_for(secs(100 + seed));
        cluster.set_seed_nodes(&["new"]);
        cluster.start("new");
        cluster.expect_within(secs(6), "they find the new seed", |c| c.up_view("new").len() == 2);
    }
}
