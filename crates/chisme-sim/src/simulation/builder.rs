//! Builds simulated clusters and runs a test with many seeds.
//!
//! Uses only the public API of [`SimCluster`].

use std::time::Duration;

use chisme_proto::{Record, Service};

use super::{SimCluster, random_seeds};
use crate::secs;
use crate::world::{Setup, SimNetwork, assert_latency_range, checked_fraction};

/// The time limit for a cluster to form on a lossless network.
const FORMATION_TIMEOUT: Duration = secs(30);

/// A callback that receives a node's index and adjusts its setup.
type Configure<'a> = Box<dyn Fn(usize, &mut Setup) + 'a>;

/// Configures and builds a cluster. Created by [`SimCluster::builder`].
///
/// ```
/// use chisme_sim::{SimCluster, millis};
///
/// let cluster = SimCluster::builder()
///     .nodes(5)
///     .rng_seed(7)
///     .latency(millis(10), millis(40))
///     .configure(|_, setup| setup.config.detector.suspicion_timeout = millis(3_000))
///     .formed();
/// assert_eq!(cluster.view_of("n3").len(), 5);
/// ```
#[must_use = "a builder does nothing until it builds"]
pub struct SimClusterBuilder<'a> {
    nodes: usize,
    seed: u64,
    seeds: Vec<String>,
    /// The network settings. Their RNG seed is a placeholder, replaced when the cluster is built.
    network: SimNetwork,
    record: Record,
    configure: Option<Configure<'a>>,
}

impl SimCluster {
    /// Returns a builder. The defaults are three nodes, random seed 0, `n0` as the seed node, no
    /// loss, and a latency of 0.2 to 2 ms.
    pub fn builder() -> SimClusterBuilder<'static> {
        SimClusterBuilder {
            nodes: 3,
            seed: 0,
            seeds: vec!["n0".to_owned()],
            network: SimNetwork::new(0),
            record: Record::default(),
            configure: None,
        }
    }
}

impl<'a> SimClusterBuilder<'a> {
    /// Sets the number of nodes. They are labelled `n0`, `n1` and so on.
    pub const fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Sets the random seed: the same seed and the same calls give the same run.
    pub const fn rng_seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Sets the nodes that a seed lookup returns. They may be started later.
    pub fn seed_nodes(mut self, labels: &[&str]) -> Self {
        self.seeds = labels.iter().map(|&label| label.to_owned()).collect();
        self
    }

    /// Sets the lowest and the highest latency of datagrams. Panics if `most` is less than `least`.
    pub fn latency(mut self, least: Duration, most: Duration) -> Self {
        assert_latency_range(least, most);
        self.network.latency_min = least;
        self.network.latency_max = most;
        self
    }

    /// Sets the fraction of datagrams that is lost. Panics if it is not between 0.0 and 1.0.
    pub fn loss(mut self, part: f64) -> Self {
        self.network.loss = checked_fraction("loss", part);
        self
    }

    /// Sets the fraction of datagrams that arrives twice. Panics if it is not between 0.0 and 1.0.
    pub fn duplicate(mut self, part: f64) -> Self {
        self.network.duplicate = checked_fraction("duplicate", part);
        self
    }

    /// Registers a service on each node at startup, as `chisme::Builder::service` does in
    /// production. If only some nodes register it, change `setup.config.record` in
    /// [`configure`](Self::configure) instead.
    pub fn service(mut self, service: Service) -> Self {
        self.record = self.record.with_service(service);
        self
    }

    /// Sets a callback that changes the configuration of each node, given its number, before it
    /// starts.
    pub fn configure<'b>(self, change: impl Fn(usize, &mut Setup) + 'b) -> SimClusterBuilder<'b>
    where
        'a: 'b,
    {
        SimClusterBuilder { configure: Some(Box::new(change)), ..self }
    }

    /// Starts all nodes at once. They do not know each other yet.
    pub fn build(&self) -> SimCluster {
        self.build_with(self.seed)
    }

    /// Starts all nodes and runs until each node sees all others. Panics if this takes more than 30
    /// seconds.
    pub fn formed(&self) -> SimCluster {
        let mut cluster = self.build();
        cluster.expect_complete_within(FORMATION_TIMEOUT);
        cluster
    }

    /// Starts all nodes with complete member lists, without any join traffic.
    ///
    /// For clusters that are too large to form in reasonable time. It takes no virtual time. The
    /// nodes add the members as they add any update
    /// ([`Command::Assume`](chisme_proto::Command::Assume)), but they do not disseminate them and
    /// no replay window is open yet. Each node sends its first probe after a random part of its
    /// period. The process logs do not contain the corresponding events.
    pub fn acquainted(&self) -> SimCluster {
        let mut cluster = self.build();
        cluster.world.preform();
        cluster
    }

    /// Runs a test once per seed, each time with a newly formed cluster. Returns the results of
    /// `test` in seed order.
    ///
    /// If the test panics, its seed is printed with the command that runs the current test again
    /// with only that seed. That command sets `CHISME_SIM_SEED`, which overrides `seeds`.
    ///
    /// ```
    /// use chisme_sim::{SimCluster, secs};
    ///
    /// SimCluster::builder().nodes(5).check(0..10, |cluster| {
    ///     cluster.power_off("n4");
    ///     cluster.expect_view_within(secs(15), "n0", &["n0", "n1", "n2", "n3"]);
    /// });
    /// ```
    pub fn check<T>(
        &self,
        seeds: impl IntoIterator<Item = u64>,
        test: impl Fn(&mut SimCluster) -> T,
    ) -> Vec<T> {
        check(seeds, |empty| {
            *empty = self.build_with(empty.rng_seed());
            empty.expect_complete_within(FORMATION_TIMEOUT);
            test(empty)
        })
    }

    fn build_with(&self, seed: u64) -> SimCluster {
        let mut cluster = SimCluster::new(seed);
        cluster.set_seed_nodes(&self.seeds.iter().map(String::as_str).collect::<Vec<_>>());
        *cluster.network() = self.network.with_seed(seed);
        for number in 0..self.nodes {
            let label = format!("n{number}");
            let setup = cluster.setup(&label);
            setup.config.record = self.record.clone();
            if let Some(configure) = &self.configure {
                configure(number, setup);
            }
            cluster.start(&label);
        }
        cluster
    }
}

/// Runs a test once per seed, each time with an empty cluster: the test starts the nodes that it
/// needs.
///
/// Like [`SimClusterBuilder::check`], this returns the results of `test`, and on failure prints the
/// seed and a command to reproduce it.
///
/// ```
/// use chisme_sim::{check, secs};
///
/// check(0..10, |cluster| {
///     cluster.start("n0");
///     cluster.run_for(secs(3)); // it is alone for a while
///     cluster.start("n1");
///     cluster.expect_view_within(secs(10), "n0", &["n0", "n1"]);
/// });
/// ```
pub fn check<T>(
    seeds: impl IntoIterator<Item = u64>,
    test: impl Fn(&mut SimCluster) -> T,
) -> Vec<T> {
    random_seeds::chosen(seeds).map(|seed| test(&mut SimCluster::new(seed))).collect()
}
