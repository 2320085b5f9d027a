//! A benchmark for `tests/bench/messages.sh`: measures broadcast latency and message loss.
//!
//! Usage: `chatter NODES`. All nodes run in this process, each on its own port of 127.0.0.1.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::Context;
use chisme::{Cluster, Cookie, Event, Received};
use tokio::sync::mpsc;

const RUN_TIMEOUT: Duration = Duration::from_secs(60);

/// Tallies the deliveries on all nodes. Each delivery is a message's text, or `None` for `Missed`.
struct Arrivals {
    nodes: usize,
    arrivals: mpsc::UnboundedReceiver<(Option<String>, Instant)>,
    counts: HashMap<String, usize>,
    missed: usize,
}

impl Arrivals {
    /// Counts deliveries until `messages` messages have reached every node, or until `end`. Returns
    /// the time of the last delivery.
    async fn take(&mut self, messages: usize, end: Instant) -> Option<Instant> {
        let mut last = None;
        while self.complete() < messages {
            let arrival = tokio::time::timeout_at(end.into(), self.arrivals.recv()).await;
            let Ok(Some((text, at))) = arrival else { break };
            match text {
                Some(text) => *self.counts.entry(text).or_default() += 1,
                None => self.missed += 1,
            }
            last = Some(at);
        }
        last
    }

    /// Returns the number of messages that have reached every node.
    fn complete(&self) -> usize {
        self.counts.values().filter(|count| **count == self.nodes).count()
    }

    fn clear(&mut self) {
        self.counts.clear();
        self.missed = 0;
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let nodes: usize = std::env::args().nth(1).context("how many nodes?")?.parse()?;
    let cookie = Cookie::new(&"5a".repeat(32))?;
    let (sender, arrivals) = mpsc::unbounded_channel();
    let mut clusters: Vec<Cluster> = Vec::new();
    for n in 0..nodes {
        let builder = Cluster::builder(&format!("n{n}@measure")).cookie(cookie.clone());
        let mut builder = builder.bind(([127, 0, 0, 1], 0).into());
        if let Some(first) = clusters.first() {
            builder = builder.seed(&first.local_addrs()[0].to_string());
        }
        let cluster = builder.start().await?;
        let mut messages = cluster.subscribe("t");
        let sender = sender.clone();
        tokio::spawn(async move {
            while let Some(received) = messages.next().await {
                let text = match received {
                    Received::Message(message) => Some(message.text().into_owned()),
                    Received::Missed => None,
                };
                _ = sender.send((text, Instant::now()));
            }
        });
        clusters.push(cluster);
    }
    for cluster in &clusters {
        cluster.wait_for_members(nodes, RUN_TIMEOUT).await?;
    }
    tokio::time::sleep(Duration::from_secs(12)).await;
    let (count_down, mut downs) = mpsc::unbounded_channel();
    for cluster in &clusters {
        let mut events = cluster.events();
        let count_down = count_down.clone();
        tokio::spawn(async move {
            while let Some(event) = events.next().await {
                if let Event::Down(member) = event {
                    _ = count_down.send(member.name);
                }
            }
        });
    }
    let mut arrivals = Arrivals { nodes, arrivals, counts: HashMap::new(), missed: 0 };

    let mut times = Vec::new();
    for n in 0..100 {
        let begun = Instant::now();
        let cluster = clusters[n % nodes].clone();
        tokio::spawn(async move { cluster.publish("t", format!("single {n}")).await });
        let last = arrivals.take(1, begun + RUN_TIMEOUT).await.context("nothing has arrived")?;
        times.push(last - begun);
        arrivals.clear();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    times.sort();
    println!(
        "{nodes} nodes, one message known to all: median {:?}, slowest {:?}",
        times[50], times[99]
    );

    for (messages, per_second) in [(1_000, 100), (10_000, 1_000)] {
        let mut pace = tokio::time::interval(Duration::from_secs(1) / per_second);
        for n in 0..messages {
            pace.tick().await;
            let cluster = clusters[n % 8.min(nodes)].clone();
            tokio::spawn(async move { cluster.publish("t", format!("{per_second}/s {n}")).await });
        }
        let end = Instant::now();
        let last = arrivals.take(messages, end + Duration::from_secs(6)).await;
        let after = last.map_or(Duration::ZERO, |last| last.saturating_duration_since(end));
        let (complete, missed) = (arrivals.complete(), arrivals.missed);
        let mut down = 0;
        while downs.try_recv().is_ok() {
            down += 1;
        }
        println!(
            "{nodes} nodes, {per_second} messages a second for 10 s: {complete} of {messages} known to all, \
             the last {after:?} after the end; {missed} times missed, {down} members called down"
        );
        arrivals.clear();
    }
    Ok(())
}
