//! Small clusters, and counter helpers for observing the effects of a fault.

use std::time::Duration;

use chisme_proto::{Counters, Rejection};
use chisme_sim::{SimCluster, millis};

/// An upper bound on the latency of a fault-free network.
pub(crate) const MAX_LATENCY: Duration = millis(5);

/// Long enough for a ping command to succeed or time out.
const PING: Duration = millis(1_500);

/// Forms a cluster of two nodes, so that each receives datagrams only from the other.
pub(crate) fn cluster_of_two(seed: u64) -> SimCluster {
    SimCluster::builder().nodes(2).rng_seed(seed).formed()
}

pub(crate) fn cluster_of(nodes: usize, seed: u64) -> SimCluster {
    SimCluster::builder().nodes(nodes).rng_seed(seed).formed()
}

/// Runs for `time` and returns how much `counter` increased on the node `label`.
pub(crate) fn growth(
    cluster: &mut SimCluster,
    label: &str,
    time: Duration,
    counter: impl Fn(&Counters) -> u64,
) -> u64 {
    let before = counter(&cluster.counters(label));
    cluster.run_for(time);
    counter(&cluster.counters(label)) - before
}

pub(crate) fn received(counters: &Counters) -> u64 {
    counters.datagrams_received
}

pub(crate) fn rejected(counters: &Counters) -> u64 {
    counters.rejections().map(|(_, n)| n).sum()
}

pub(crate) fn replayed(counters: &Counters) -> u64 {
    counters.rejected(Rejection::Replayed)
}

/// Pings every node from every other node. Returns, for each node, the peers that answered.
pub(crate) fn reached(cluster: &mut SimCluster, nodes: usize) -> Vec<Vec<usize>> {
    let label = |node: usize| format!("n{node}");
    let mut asked = Vec::new();
    for from in 0..nodes {
        for to in (0..nodes).filter(|&to| to != from) {
            asked.push((from, to, cluster.ping(&label(from), &label(to))));
        }
    }
    cluster.run_for(PING);
    let mut reached = vec![Vec::new(); nodes];
    for (from, to, request) in asked {
        let ponged = &cluster.log(&label(from)).ponged;
        if ponged.iter().any(|(asked, rtt)| *asked == request && rtt.is_some()) {
            reached[from].push(to);
        }
    }
    reached
}
