//! Integration tests that run real nodes on simulated hosts.

mod addresses;
mod carts;
mod coordination;
mod examples;
mod flapping;
mod load_balancing;
mod members;
mod network;
mod readiness;

use chisme::{Builder, Cluster};
use chisme_test::Host;

const HOSTS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Returns a builder for the node `web@NAME`, with hosts `a` and `b` as its seeds.
fn node(name: &str, host: Host) -> Builder {
    let builder = Cluster::builder(format!("web@{name}")).cookie(chisme_test::cookie());
    builder.seed("a").seed("b").run_on(host)
}

/// Returns the concatenated host names of the members that a node sees, such as `abc`.
fn view(cluster: &Cluster) -> String {
    cluster.members().iter().map(|member| member.name.host()).collect()
}
