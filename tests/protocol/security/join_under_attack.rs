//! An attacker without the cookie floods every node with recorded `Hello` datagrams, faster than
//! the node can answer them. Newcomers must still join and partitions must still heal.

use std::net::SocketAddr;
use std::time::Duration;

use chisme_sim::{SimCluster, few_seeds, millis, secs};

const HELLOS: usize = 2_100;
const SOURCE_PORTS: usize = 1_080;
/// The attack rate against each node.
const DATAGRAMS_PER_SECOND: usize = 11_500;

/// Replays recorded Hellos to all running nodes in a loop.
struct Attacker {
    hellos: Vec<Vec<u8>>,
    /// Number of Hellos sent to each node.
    sent: usize,
}

impl Attacker {
    /// Records the Hellos that another cluster with the same cookie sends in its first 40 s.
    fn new(seed: u64) -> Self {
        let mut cluster = SimCluster::of(4, seed);
        cluster.record_datagrams();
        cluster.setup("crashed");
        for _ in 0..10 {
            for member in ["n0", "n1", "n2", "n3"] {
                cluster.connect(member, &["crashed"; 64]);
            }
            cluster.run_for(secs(4));
        }
        let crashed = cluster.address("crashed");
        let to_crashed = cluster.recorded().iter().filter(|datagram| datagram.to == crashed);
        let hellos: Vec<_> = to_crashed.map(|hello| hello.bytes.clone()).take(HELLOS).collect();
        assert_eq!(hellos.len(), HELLOS);
        Self { hellos, sent: 0 }
    }

    /// Continues the attack until `done` returns `true`. Panics if that takes longer than `limit`.
    fn attack_until(
        &mut self,
        cluster: &mut SimCluster,
        limit: Duration,
        what: &str,
        done: impl Fn(&SimCluster) -> bool,
    ) {
        let begun = cluster.now();
        while !done(cluster) {
            if cluster.now() - begun >= limit {
                cluster.fail(&format!("under attack, not within {limit:?}: {what}"));
            }
            let machines = cluster.running();
            for _ in 0..DATAGRAMS_PER_SECOND / 500 {
                let port = 1_024 + (self.sent % SOURCE_PORTS) as u16;
                let from = SocketAddr::from(([198, 51, 100, 66], port));
                let hello = &self.hellos[self.sent % HELLOS];
                machines.iter().for_each(|label| cluster.inject(from, label, hello));
                self.sent += 1;
            }
            cluster.run_for(millis(2));
        }
    }

    fn attack_for(&mut self, cluster: &mut SimCluster, duration: Duration) {
        let end = cluster.now() + duration;
        self.attack_until(cluster, duration * 2, "time passes", |c| c.now() >= end);
    }
}

/// Returns an eight-node cluster that has run for `age` and then been attacked for three seconds.
fn attacked(seed: u64, age: Duration) -> (SimCluster, Attacker) {
    let mut cluster = SimCluster::of(8, seed);
    cluster.run_for(age);
    cluster.assert_complete();
    let mut attacker = Attacker::new(seed);
    attacker.attack_for(&mut cluster, secs(3));
    (cluster, attacker)
}

/// How old the recorded Hellos are when the attack starts: under a minute, and well over a minute.
const AGES: [Duration; 2] = [secs(20), secs(600)];

#[test]
#[ignore = "slow: a long simulation"]
fn newcomer_joins_within_two_seconds() {
    for (seed, age) in few_seeds(1, 2).flat_map(|seed| AGES.map(|age| (seed, age))) {
        let (mut cluster, mut attacker) = attacked(seed, age);
        cluster.start("late");
        attacker.attack_until(&mut cluster, secs(2), "a newcomer joins", SimCluster::is_complete);
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn partition_heals_within_five_seconds() {
    for (seed, age) in few_seeds(1, 2).flat_map(|seed| AGES.map(|age| (seed, age))) {
        let (mut cluster, mut attacker) = attacked(seed, age);
        cluster.partition(&["n0", "n1", "n2"]);
        cluster.run_for(secs(30));
        attacker.attack_for(&mut cluster, secs(3));
        cluster.heal();
        attacker.attack_until(&mut cluster, secs(5), "the sides merge", SimCluster::is_complete);
    }
}
