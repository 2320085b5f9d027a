//! Starts clusters for the network tests and checks that no member goes down.

use std::time::Duration;

use crate::harness::{Agent, Cluster, Net, Spec, holds_for, secs};

/// An observation period that is long enough for an unresponsive node to be declared down.
pub(crate) const LONG: Duration = secs(12);

/// Starts an agent on each of the given hosts, with host 1 as the seed, and waits until all have
/// joined.
#[track_caller]
pub(crate) fn members(net: &Net, numbers: &[u8]) -> Cluster {
    let mut cluster = Cluster::of(numbers.iter().map(|number| agent(net, *number)).collect());
    cluster.expect_complete();
    cluster
}

/// Starts an agent on host `number`, with host 1 as its seed.
pub(crate) fn agent(net: &Net, number: u8) -> Agent {
    let seed = net.host(1).ip().to_string();
    Spec::named(&format!("n{number}")).on(net.host(number)).seeds(&[&seed]).start()
}

/// Watches the cluster for [`LONG`] and asserts that no member is reported down. Then checks that
/// all agents see each other.
#[track_caller]
pub(crate) fn expect_no_down(cluster: &Cluster) {
    let names = cluster.names();
    holds_for("no member is down", LONG, || {
        cluster.agents().iter().all(|agent| names.iter().all(|peer| agent.count("down", peer) == 0))
    });
    cluster.expect_views(&names);
}
