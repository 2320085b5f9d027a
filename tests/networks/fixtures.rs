//! Starts the clusters of this folder, and checks that they stay complete.

use std::time::Duration;

use crate::harness::{Agent, Cluster, Net, Spec, secs, whenever_until};

/// Longer than a node without answers would be held up.
pub(crate) const LONG: Duration = secs(12);

/// Starts an agent on each of these hosts, and waits until all are members. The first one is the seed of the others.
#[track_caller]
pub(crate) fn members(net: &Net, numbers: &[u8]) -> Cluster {
    let mut cluster = Cluster::of(numbers.iter().map(|number| agent(net, *number)).collect());
    cluster.expect_complete();
    cluster
}

/// Host 1 is the seed.
pub(crate) fn agent(net: &Net, number: u8) -> Agent {
    let seed = net.host(1).ip().to_string();
    Spec::named(&format!("n{number}")).on(net.host(number)).seeds(&[&seed]).start()
}

/// Checks that nobody is reported down for [`LONG`], and that all see each other then.
#[track_caller]
pub(crate) fn expect_no_down(cluster: &Cluster) {
    let names = cluster.names();
    whenever_until("nobody is down", LONG, || {
        cluster.agents().iter().all(|agent| names.iter().all(|peer| agent.count("down", peer) == 0))
    });
    cluster.expect_views(&names);
}
