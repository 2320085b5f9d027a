//! Changes the seeds and the advertised address of running nodes.

use std::net::SocketAddr;

use chisme::seed::Contact;
use chisme::{Builder, Cluster, DEFAULT_PORT, ErrorKind};
use chisme_sim::secs;
use chisme_test::Network;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::view;

fn unseeded(network: &Network, host: &str) -> Builder {
    Cluster::builder(format!("web@{host}")).cookie(chisme_test::cookie()).run_on(network.host(host))
}

async fn start(builder: Builder) -> Cluster {
    builder.start().await.expect("start the node")
}

async fn seeds_of(node: &Cluster) -> Vec<String> {
    let seeds = node.diagnostics().await.expect("the node runs").seeds;
    seeds.into_iter().map(|seed| seed.source).collect()
}

#[tokio::test(start_paused = true)]
async fn new_seeds_replace_the_old_ones_except_for_files() {
    let network = Network::new(1);
    let _unused = network.host("old");
    let a = start(unseeded(&network, "a").seed("old").seed_file("no-such-file")).await;
    let _b = start(unseeded(&network, "b")).await;
    sleep(secs(5)).await;
    assert_eq!(a.last_heard(), None);

    let error = a.set_seeds(["b", "no seed"], Vec::new()).await.expect_err("one is invalid");
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
    assert_eq!(seeds_of(&a).await, ["no-such-file", "old"]);

    a.set_seeds(" b, ".split(','), Vec::new()).await.expect("the seed is valid");
    sleep(secs(1)).await;
    assert_eq!(view(&a), "ab");
    assert_eq!(seeds_of(&a).await, ["no-such-file", "b"]);
    assert!(a.last_heard().is_some_and(|time| time <= secs(1)));
}

#[tokio::test(start_paused = true)]
async fn refresh_finds_a_new_contact_before_the_next_lookup_would() {
    let network = Network::new(1);
    let (contacts, source) = watch::channel(Vec::new());
    let a = start(unseeded(&network, "a").seed_source(source)).await;
    let _b = start(unseeded(&network, "b").seed("a")).await;
    let c = start(unseeded(&network, "c")).await;
    sleep(secs(20)).await;
    contacts.send_replace(Vec::from_iter(c.snapshot().local().addrs().map(Contact::from)));
    sleep(secs(1)).await;
    assert_eq!(view(&a), "ab");
    a.refresh_seeds().await.expect("the node runs");
    sleep(secs(1)).await;
    assert_eq!(view(&a), "abc");
}

#[tokio::test(start_paused = true)]
async fn peers_learn_a_new_advertised_address() {
    let network = Network::new(1);
    let a = start(unseeded(&network, "a")).await;
    let b = start(unseeded(&network, "b").seed("a")).await;
    sleep(secs(2)).await;
    let own = b.snapshot().local().addr().expect("an address");
    let forwarded = SocketAddr::new(own.ip(), DEFAULT_PORT + 10_000);
    b.set_advertised([forwarded]).await.expect("the node runs");
    sleep(secs(2)).await;
    assert_eq!(a.snapshot().member("web@b").and_then(|member| member.addr()), Some(forwarded));
}
