//! Runs the examples that need no sockets on the in-memory network, and checks their output.

use std::assert_matches;
use std::future::pending;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use chisme::Cluster;
use chisme_examples::{billing, cache, custom_seed_source, singleton};
use chisme_sim::secs;
use chisme_test::Network;
use tokio::time::sleep;

use crate::node;

/// The captured output of one instance.
#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<String>>>);

impl Output {
    fn say(&self) -> Say {
        let lines = Arc::clone(&self.0);
        Box::new(move |line| lines.lock().expect("no task panics").push(line))
    }

    /// Returns the lines printed since the last call.
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().expect("no task panics"))
    }

    fn last(&self) -> String {
        self.take().pop().expect("a line was printed")
    }
}

type Say = Box<dyn FnMut(String) + Send>;

/// Runs a service on the hosts `a`, `b` and `c` for ten seconds.
async fn three<F>(service: impl Fn(Cluster, Say) -> F) -> (Network, [Output; 3])
where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let network = Network::new(1);
    let outputs: [Output; 3] = Default::default();
    for (name, output) in ["a", "b", "c"].into_iter().zip(&outputs) {
        let cluster = node(name, network.host(name)).start().await.expect("start the node");
        tokio::spawn(service(cluster, output.say()));
    }
    sleep(secs(10)).await;
    (network, outputs)
}

/// Creates an empty temporary directory.
fn folder(name: &str) -> PathBuf {
    let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
    _ = std::fs::remove_dir_all(&folder);
    std::fs::create_dir_all(&folder).expect("create the directory");
    folder
}

#[tokio::test(start_paused = true)]
async fn billing_moves_customers_away_from_a_dead_host() {
    let (network, outputs) = three(|cluster, say| billing::run(cluster, 80, pending(), say)).await;
    let owner = outputs[0].last();
    assert_eq!([outputs[1].last(), outputs[2].last()], [&*owner; 2]);
    let (_, host) = owner.split_once('@').expect("a node name");
    network.power_off(host);
    sleep(secs(10)).await;
    let survivor = if host == "a" { &outputs[1] } else { &outputs[0] };
    assert_ne!(survivor.last(), owner);
}

#[tokio::test(start_paused = true)]
async fn cache_is_stale_only_while_a_partition_lasts() {
    let store = folder("cache");
    let (network, outputs) =
        three(|cluster, say| cache::run(cluster, cache::Store(store.clone()), pending(), say))
            .await;
    network.partition(&["a"], &["b", "c"]);
    sleep(secs(30)).await;
    assert_eq!(outputs[1].last(), "web@b has 3 values, 1 outdated");
    network.heal();
    sleep(secs(30)).await;
    let lines = outputs[0].take();
    assert!(lines.iter().any(|line| line.contains("clears its cache")), "{lines:?}");
    assert_eq!(lines.last().expect("a line was printed"), "web@a has 3 values, 0 outdated");
}

#[tokio::test(start_paused = true)]
async fn singleton_moves_to_the_majority() {
    let store = folder("singleton").join("store");
    let (network, outputs) = three(|cluster, say| {
        let store = store.clone();
        async move { singleton::run(cluster, &store, pending(), say).await }
    })
    .await;
    let mut hosts = vec!["a", "b", "c"];
    let lines = outputs.each_ref().map(|output| output.take().pop());
    let old = lines.iter().position(Option::is_some).expect("one works");
    let token = |line: &str| line.rsplit(' ').next()?.parse::<u64>().ok();
    let old_token = lines[old].as_deref().and_then(token).expect("the line ends in a token");
    let isolated = hosts.remove(old);
    network.partition(&[isolated], &hosts);
    sleep(secs(15)).await;
    assert!(outputs[old].last().ends_with("stops: it is not the leader any more"));
    let last_lines: Vec<String> = outputs.iter().filter_map(|output| output.take().pop()).collect();
    assert_matches!(&last_lines[..], [line] if token(line) > Some(old_token));
}

/// Runs in real time because the seed source spawns a real process.
#[tokio::test]
async fn custom_seed_source_finds_a_peer() {
    let network = Network::new(1);
    let first = node("a", network.host("a")).start().await.expect("start the node");
    let command = custom_seed_source::Command(format!("echo {}", first.local_addrs()[0]));
    let builder = Cluster::builder("web@b").cookie(chisme_test::cookie()).seed_source(command);
    let second = builder.run_on(network.host("b")).start().await.expect("start the node");
    let peer = second.clone();
    let joined = async move { _ = peer.wait_for_members(2, secs(120)).await };
    let output = Output::default();
    custom_seed_source::run(second, joined, output.say()).await;
    assert!(output.take().iter().any(|line| line.contains("web@a")));
}
