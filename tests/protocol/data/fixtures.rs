//! Shared helpers for the record and message tests.

use std::time::Duration;

use chisme_proto::{Instant, Received, RecordEdit};
use chisme_sim::{SimCluster, millis, secs};

/// Forms a cluster and lets it settle for ten seconds.
pub(crate) fn settled(nodes: usize, seed: u64) -> SimCluster {
    let seeds = ["n0", "n1"];
    let mut cluster = SimCluster::builder().nodes(nodes).seed_nodes(&seeds).rng_seed(seed).formed();
    cluster.run_for(secs(10));
    cluster
}

/// Returns the text of every message that a node has received since it started.
pub(crate) fn texts(cluster: &SimCluster, of: &str) -> Vec<String> {
    let mut texts = read_since(cluster, of, Instant::default());
    texts.retain(|text| text != "missed");
    texts
}

/// Returns the text of each message that a node received at or after `since`. A `Missed`
/// notification appears as the string "missed".
pub(crate) fn read_since(cluster: &SimCluster, of: &str, since: Instant) -> Vec<String> {
    let mut texts = Vec::new();
    for (_, received) in cluster.received_by(of).iter().filter(|(at, _)| *at >= since) {
        texts.push(match received {
            Received::Message(message) => message.text().into_owned(),
            Received::Missed => "missed".to_owned(),
        });
    }
    texts
}

/// Publishes `per_second` messages per second for `time`, rotating through the senders in `from`.
pub(crate) fn stream(cluster: &mut SimCluster, from: &[&str], per_second: u32, time: Duration) {
    let end = cluster.now() + time;
    let mut number = 0;
    while cluster.now() < end {
        cluster.publish(from[number % from.len()], "cache", &format!("{number}"));
        number += 1;
        cluster.run_for(secs(1) / per_second);
    }
}

pub(crate) fn merge(key: &str, value: &str) -> RecordEdit {
    RecordEdit::MergeTags([(key.to_owned(), value.to_owned())].into())
}

/// Waits until all running nodes have the current record of node `of`. Returns how long the record
/// took to reach each node.
pub(crate) fn known_after(cluster: &mut SimCluster, of: &str, limit: Duration) -> Vec<Duration> {
    let since = cluster.now();
    let wanted = cluster.known_of(of, of);
    let mut waiting = cluster.running();
    let mut times = Vec::new();
    while !waiting.is_empty() {
        let knows = |cluster: &SimCluster, label: &String| cluster.known_of(label, of) == wanted;
        let before = waiting.len();
        waiting.retain(|label| !knows(cluster, label));
        times.resize(times.len() + before - waiting.len(), cluster.now() - since);
        assert!(
            cluster.now() - since <= limit,
            "seed {}: {waiting:?} do not know the record of {of} after {limit:?}",
            cluster.rng_seed()
        );
        cluster.run_for(millis(5));
    }
    times
}
