//! What the tests of messages share.

use std::time::Duration;

use chisme_proto::{Instant, Received};
use chisme_sim::{Simulation, secs};

/// Returns a cluster whose nodes have all joined long ago.
pub(crate) fn settled(nodes: usize, seed: u64) -> Simulation {
    let seeds = ["n0", "n1"];
    let mut cluster = Simulation::builder().nodes(nodes).seed_nodes(&seeds).rng_seed(seed).formed();
    cluster.run_for(secs(10));
    cluster
}

/// Returns the texts of the messages that a node has received since its start.
pub(crate) fn texts(cluster: &Simulation, of: &str) -> Vec<String> {
    let mut texts = read_since(cluster, of, Instant::default());
    texts.retain(|text| text != "missed");
    texts
}

/// Returns what a reader has got since a moment: the text of each message, and `missed` for each `Missed`.
pub(crate) fn read_since(cluster: &Simulation, of: &str, since: Instant) -> Vec<String> {
    let mut texts = Vec::new();
    for (_, received) in cluster.received_by(of).iter().filter(|(at, _)| *at >= since) {
        texts.push(match received {
            Received::Message(message) => message.text().into_owned(),
            Received::Missed => "missed".to_owned(),
        });
    }
    texts
}

/// Publishes this many messages per second, for some seconds.
pub(crate) fn stream(cluster: &mut Simulation, from: &[&str], per_second: u32, time: Duration) {
    let end = cluster.now() + time;
    let mut number = 0;
    while cluster.now() < end {
        cluster.publish(from[number % from.len()], "cache", &format!("{number}"));
        number += 1;
        cluster.run_for(secs(1) / per_second);
    }
}
