//! Checks the documented guarantees under random, overlapping faults: at most one leader, at most
//! one instance that owns or holds a key, and increasing terms.

use std::collections::BTreeMap;
use std::time::Duration;

use chisme::{Quorum, ServiceStatus};
use chisme_sim::{millis, secs};
use rand::rngs::ChaCha8Rng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};

use super::lab::{End, JobApi, Lab, Spec, for_seeds};
use super::requests::RequestTime;
use crate::HOSTS;

const FAULTS_PER_RUN: usize = 60;

struct Run {
    lab: Lab,
    rng: ChaCha8Rng,
    /// The hosts in this run. Each runs at most one process at a time.
    hosts: Vec<&'static str>,
    lease: Duration,
    /// Each process gets this lease or `lease`. In half of the runs, they are the same.
    long_lease: Duration,
    /// The lease of each host's last process.
    leases: BTreeMap<&'static str, Duration>,
    /// When each host's last process ended.
    ended: BTreeMap<&'static str, Instant>,
    names: u32,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let hosts = HOSTS[..*[3, 3, 4, 5].choose(&mut rng).expect("not empty")].to_vec();
        let lease = *[secs(1), millis(2_500), secs(4)].choose(&mut rng).expect("not empty");
        let long_lease = lease * *[1, 1, 2, 3].choose(&mut rng).expect("not empty");
        Self {
            lab: Lab::new(seed),
            rng,
            hosts,
            lease,
            long_lease,
            leases: BTreeMap::new(),
            ended: BTreeMap::new(),
            names: 0,
        }
    }

    fn pick<T: Copy>(&mut self, options: &[T]) -> T {
        *options.choose(&mut self.rng).expect("not empty")
    }

    /// Returns the hosts in random order. Half of the time, moves the leader to the front.
    fn shuffled_hosts(&mut self) -> Vec<&'static str> {
        let mut hosts = self.hosts.clone();
        hosts.shuffle(&mut self.rng);
        if self.rng.random() {
            hosts.sort_by_key(|host| self.lab.leader() != Some(host));
        }
        hosts
    }

    async fn start_missing(&mut self) {
        for host in self.hosts.clone() {
            if self.lab.processes.contains_key(host) {
                continue;
            }
            self.names += u32::from(self.rng.random::<bool>());
            let spec = Spec {
                name: format!("web{}", self.names),
                clock_rate: self.pick(&[0.99, 1.01]),
                job: Some(self.pick(&[JobApi::Lead, JobApi::Candidacy])),
                requests: self.pick(&[
                    None,
                    Some(RequestTime::Longest),
                    Some(RequestTime::Longest),
                ]),
                ..Spec::instance(Quorum::majority_of(self.hosts.len()).lease(self.next_lease(host)))
            };
            self.lab.start(host, &spec).await;
        }
    }

    /// Picks a lease. It is shorter than the host's last one only after a pause of the difference.
    fn next_lease(&mut self, host: &'static str) -> Duration {
        let mut lease = self.pick(&[self.lease, self.lease, self.long_lease]);
        if let Some(&last) = self.leases.get(host)
            && self.ended[host].elapsed() + lease < last
        {
            lease = last;
        }
        self.leases.insert(host, lease);
        lease
    }

    async fn end(&mut self, hosts: &[&'static str]) {
        let how = self.pick(&[End::Graceful, End::Leave, End::Kill, End::PowerOff]);
        for host in hosts {
            if self.lab.processes.contains_key(host) {
                self.lab.end(host, how).await;
                self.ended.insert(host, Instant::now());
            }
        }
        if self.rng.random_bool(0.7) {
            self.start_missing().await;
        }
    }

    async fn set_status(&self, host: &str, status: ServiceStatus) {
        if self.lab.processes.contains_key(host) {
            let owners = self.lab.owners_on(host);
            owners.registration().set_status(status).await.expect("set the status");
        }
    }

    /// Injects another random fault, or repairs some of the active faults.
    async fn disturb(&mut self) {
        let hosts = self.shuffled_hosts();
        let (hit, rest) = hosts.split_at(self.rng.random_range(1..=hosts.len() / 2));
        let network = self.lab.network.clone();
        match self.rng.random_range(0..20) {
            0 => network.partition(hit, rest),
            1 => network.partition_oneway(hit, rest),
            2 => network.partition_oneway(rest, hit),
            // A bridge partition: `rest[0]` still reaches both sides.
            3 | 4 => {
                network.heal();
                network.partition(hit, &rest[1..]);
            }
            5 => network.delay(hit, rest, millis(self.rng.random_range(1..3_000))),
            6 | 7 => {
                network.delay(&rest[..1], hit, self.lease * self.rng.random_range(0..30) / 100)
            }
            8 => network.loss(self.pick(&[0.1, 0.3])),
            9..=11 => self.end(hit).await,
            12 => self.end(&hosts).await,
            13 => self.start_missing().await,
            14 => self.set_status(hit[0], ServiceStatus::Draining).await,
            15 => {
                for host in hosts {
                    self.set_status(host, ServiceStatus::Running).await;
                }
            }
            16 if self.lab.processes.contains_key(hit[0]) => self.lab.resign(hit[0]),
            _ => network.heal(),
        }
    }
}

#[test]
#[ignore = "slow: a long simulation"]
fn random_faults_never_cause_two_leaders_or_owners() {
    let terms = for_seeds(6, async |seed| {
        let mut run = Run::new(seed);
        run.start_missing().await;
        for _ in 0..FAULTS_PER_RUN {
            let longest = run.pick(&[run.lease / 10, run.lease, 3 * run.lease]);
            sleep(longest * run.rng.random_range(0..1_000) / 1_000).await;
            run.disturb().await;
        }

        run.lab.network.heal();
        run.start_missing().await;
        for host in &run.hosts {
            run.set_status(host, ServiceStatus::Running).await;
        }
        run.lab.wait_for_leader().await;
        run.lab.wait_for_owners().await;
        run.lab.observed().terms.len()
    });
    let total: usize = terms.iter().map(|(count, _)| count).sum();
    println!("no two leaders or owners in {} seeds with {total} terms", terms.len());
    // Require frequent leader changes, or the test would pass vacuously.
    assert!(terms.len() == 1 || total >= 3 * terms.len(), "only {total} terms");
}

/// All three candidates are isolated from each other. Then all links are restored except the one
/// between `b` and `c`.
#[test]
fn partition_that_heals_into_a_bridge_gives_one_leader() {
    for_seeds(2, async |seed| {
        let lab = Lab::with_leader(seed, 3, Quorum::majority_of(3)).await;
        lab.network.partition(&["a"], &["b", "c"]);
        lab.network.partition(&["b"], &["c"]);
        sleep(secs(12)).await;
        lab.network.heal();
        lab.network.partition(&["b"], &["c"]);
        lab.network.loss(0.25);
        sleep(secs(20)).await;
        lab.wait_for_leader().await;
    });
}

/// Two candidates cannot reach each other and have intermittent 400 ms links to the third.
#[test]
#[ignore = "slow: a long simulation"]
fn slow_bridge_gives_one_leader_and_one_owner() {
    for_seeds(1, async |seed| {
        let lab = Lab::of(
            seed,
            3,
            &Spec { job: Some(JobApi::Lead), ..Spec::instance(Quorum::majority_of(3)) },
        )
        .await;
        sleep(secs(5)).await;
        for _ in 0..3 {
            lab.network.partition(&["c"], &["a", "b"]);
            sleep(secs(4)).await;
            lab.network.heal();
            lab.network.partition(&["a"], &["b"]);
            lab.network.delay(&["c"], &["a", "b"], millis(400));
            sleep(secs(14)).await;
            lab.wait_for_leader().await;
        }
    });
}
