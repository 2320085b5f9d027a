//! Real nodes and real services on simulated hosts.

mod coordination;
mod examples;
mod load_balancing;
mod members;
mod memory;
#[cfg(feature = "turmoil")]
mod quota;
#[cfg(feature = "turmoil")]
mod turmoil_hosts;

use chisme::testing::{self, Host};
use chisme::{Builder, Cluster};

const HOSTS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Returns the builder of the node `web@NAME`, whose seeds are the first two hosts.
fn node(name: &str, host: Host) -> Builder {
    let builder = Cluster::builder(&format!("web@{name}")).cookie(testing::cookie());
    builder.seed("a").seed("b").run_on(host)
}

/// Returns the hosts of the members that a node sees, such as `abc`.
fn view(cluster: &Cluster) -> String {
    cluster.members().iter().map(|member| member.name.host()).collect()
}
