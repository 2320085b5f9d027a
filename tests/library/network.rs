//! Tests that the in-memory network's faults work as documented, and that runs are reproducible.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chisme::{Cluster, DownReason, ErrorKind, Event, Service, StartError, StopReason, select};
use chisme_sim::{millis, secs};
use chisme_test::Network;
use tokio::time::{Instant, sleep};

use crate::{HOSTS, node, view};

async fn formed(network: &Network) -> Vec<Cluster> {
    let mut nodes = Vec::new();
    for name in HOSTS {
        let builder = node(name, network.host(name)).service(Service::new("web", 80));
        nodes.push(builder.start().await.expect("start the node"));
    }
    // Give the nodes time to open their lifelines.
    sleep(secs(10)).await;
    assert_eq!(views(&nodes), ["abcde"; 5]);
    nodes
}

fn views(nodes: &[Cluster]) -> Vec<String> {
    nodes.iter().map(view).collect()
}

/// Waits for the next `Down` event and returns its reason and the elapsed time.
async fn next_down(cluster: &Cluster) -> (DownReason, Duration) {
    let since = Instant::now();
    let mut events = cluster.events();
    loop {
        let event = tokio::time::timeout(secs(60), events.next()).await.expect("in time");
        if let Some(Event::Down(member)) = event {
            return (member.down_cause.expect("a down member has a cause").reason, since.elapsed());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn short_name_gets_the_simulated_host() {
    let network = Network::new(1);
    let builder = Cluster::builder("web").cookie(chisme_test::cookie());
    let cluster = builder.run_on(network.host("db-1.test")).start().await.expect("start the node");
    assert_eq!(cluster.name().as_str(), "web@db-1");
}

#[tokio::test(start_paused = true)]
async fn partition_splits_the_cluster_until_it_heals() {
    let network = Network::new(1);
    let nodes = formed(&network).await;
    network.partition(&["a", "b"], &["c", "d", "e"]);
    sleep(secs(15)).await;
    assert_eq!(views(&nodes), ["ab", "ab", "cde", "cde", "cde"]);
    network.heal();
    sleep(secs(15)).await;
    assert_eq!(views(&nodes), ["abcde"; 5]);
}

#[tokio::test(start_paused = true)]
async fn one_way_partition_leaves_the_other_direction_open() {
    let network = Network::new(2);
    let nodes = formed(&network).await;
    network.partition_oneway(&["e"], &["a", "b", "c", "d"]);
    let mut messages = nodes[4].subscribe("news");
    nodes[0].publish("news", "hello").await.expect("others confirm it");
    assert_matches!(messages.next().await, Some(chisme::Received::Message(_)));
    sleep(secs(15)).await;
    assert_eq!(view(&nodes[0]), "abcd");
}

#[tokio::test(start_paused = true)]
async fn loss_drops_packets_until_it_heals() {
    let network = Network::new(3);
    let nodes = formed(&network).await;
    network.loss(1.0);
    assert!(nodes[0].ping("web@b").await.is_err());
    network.heal();
    assert_eq!(nodes[0].ping("web@b").await.expect("the peer responds"), millis(2));
}

#[tokio::test(start_paused = true)]
async fn killed_process_is_detected_immediately_and_dead_host_after_seconds() {
    let network = Network::new(4);
    let nodes = formed(&network).await;
    network.kill("e");
    let (reason, after) = next_down(&nodes[0]).await;
    assert!(reason == DownReason::ProcessExited && after < millis(100), "{reason} {after:?}");
    assert_eq!(nodes[4].stopped().await, StopReason::Crashed);
    assert!(nodes[4].instances("web").iter().all(|one| !one.member.is_local));

    network.power_off("d");
    let (reason, after) = next_down(&nodes[0]).await;
    assert!(reason == DownReason::NoResponse && after > secs(2), "{reason} {after:?}");

    let mut restarted = Vec::new();
    for name in ["d", "e"] {
        restarted.push(node(name, network.host(name)).start().await.expect("the port is free"));
    }
    nodes[0].wait_for_members(5, secs(5)).await.expect("both are back");
}

#[tokio::test(start_paused = true)]
async fn ports_behave_as_on_a_real_host() {
    let network = Network::new(5);
    let [host, _seed] = ["a", "b"].map(|name| network.host(name));
    let at = |addr: &str| node("a", host.clone()).bind(addr.parse().expect("an address")).start();
    let first = at("0.0.0.0:5000").await.expect("the port is free");
    assert_matches!(at("0.0.0.0:5000").await, Err(StartError::Bind { .. }));
    drop(first);
    at("0.0.0.0:5000").await.expect("the port is free again");
}

/// Starts three nodes, each from a bind and an advertise address in which `N` is its number.
async fn start_three(
    network: &Network,
    hosts: [&str; 3],
    addrs: [&str; 2],
    seed: &str,
) -> Vec<Cluster> {
    let mut nodes = Vec::new();
    for (number, host) in ["1", "2", "3"].into_iter().zip(hosts) {
        let [bind, advertise] = addrs.map(|addr| addr.replace('N', number).parse());
        let mut builder = Cluster::builder(format!("web@h{number}")).cookie(chisme_test::cookie());
        builder = builder.bind(bind.expect("an address")).seed(seed);
        if let Ok(addr) = advertise {
            builder = builder.advertise(addr);
        }
        nodes.push(builder.run_on(network.host(host)).start().await.expect("start the node"));
    }
    sleep(secs(10)).await;
    assert_eq!(views(&nodes), ["h1h2h3"; 3], "{addrs:?} {seed}");
    nodes
}

#[tokio::test(start_paused = true)]
async fn nodes_meet_on_the_loopback_address_of_one_host() {
    start_three(&Network::new(1), ["laptop"; 3], ["127.0.0.1:481N", ""], "localhost:4811").await;
}

#[tokio::test(start_paused = true)]
async fn production_addresses_work_and_obey_partitions() {
    for (addrs, seed) in [
        (["127.0.0.1:481N", ""], "127.0.0.1:4811"),
        (["192.168.7.N:7946", ""], "192.168.7.1:7946"),
        // The hosts have the same automatic addresses, in another order.
        (["10.0.0.N:4747", ""], "10.0.0.1"),
        (["[fd00::N]:4747", ""], "web.prod.svc"),
        (["0.0.0.0:4747", "203.0.113.9:3000N"], "203.0.113.9:30001"),
        (["0.0.0.0:4747", ""], "web.prod.svc"),
        (["0.0.0.0:0", ""], "_gossip._udp.web.prod.svc"),
    ] {
        let network = Network::new(1);
        network.dns_name("web.prod.svc", &["c", "a", "b"]);
        network.dns_name("_gossip._udp.web.prod.svc", &["a", "b", "c"]);
        let nodes = start_three(&network, ["a", "b", "c"], addrs, seed).await;
        network.partition(&["a"], &["b", "c"]);
        sleep(secs(20)).await;
        assert_eq!(views(&nodes), ["h1", "h2h3", "h2h3"], "{addrs:?} {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn keys_rotate_in_virtual_time() {
    let nodes = formed(&Network::new(6)).await;
    let cookie = chisme::Cookie::new(&"5a".repeat(32)).expect("valid");
    let (key, _) = nodes[0].keyring().add(cookie).await.expect("the key is new");
    for member in nodes[0].keyring().use_only(key).await.expect("every member accepts the key") {
        assert_eq!(member.report.expect("the member has answered").keys, [key]);
    }
}

#[tokio::test(start_paused = true)]
async fn key_rotation_does_not_lock_out_a_partitioned_member() {
    let network = Network::new(6);
    let nodes = formed(&network).await;
    let keyring = nodes[0].keyring();
    network.partition(&["a", "b", "c", "d"], &["e"]);
    sleep(secs(30)).await;
    let (key, members) = keyring.add(chisme::Cookie::random()).await.expect("the key is new");
    assert_eq!(members[4].report, None);
    assert_eq!(keyring.use_only(key).await.expect_err("refused").kind(), ErrorKind::Unreachable);
    assert_eq!(keyring.revoke(key).await.expect_err("refused").kind(), ErrorKind::Unreachable);

    network.heal();
    sleep(secs(30)).await;
    keyring.share(key).await.expect("share the key");
    keyring.use_only(key).await.expect("every member accepts the key");
    sleep(secs(30)).await;
    assert_eq!(views(&nodes), ["abcde"; 5]);
}

#[tokio::test(start_paused = true)]
async fn too_many_accepted_cookies_are_an_error() {
    let nodes = formed(&Network::new(6)).await;
    let result = nodes[0].keyring().set_accepted(vec![chisme::Cookie::random(); 9]).await;
    assert_eq!(result.expect_err("refused").kind(), ErrorKind::InvalidInput);
}

#[tokio::test(start_paused = true)]
async fn edit_during_a_leave_fails() {
    let nodes = formed(&Network::new(6)).await;
    let edit = nodes[0].edit_tags(|tags| tags.insert("late", "1"));
    let (_, edited) = tokio::join!(nodes[0].leave(), edit);
    assert_eq!(edited.expect_err("refused").kind(), ErrorKind::Stopped);
}

#[tokio::test(start_paused = true)]
async fn service_can_be_registered_again_right_after_many_guards_were_dropped() {
    let nodes = formed(&Network::new(6)).await;
    let mut registrations = Vec::new();
    for number in 0..100 {
        let service = Service::new(&format!("s{number}"), 80);
        registrations.push(nodes[0].register(service).await.expect("the id is new"));
    }
    drop(registrations);
    let _again = nodes[0].register(Service::new("s99", 80)).await.expect("the id is free");
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "the network does not know the seed \"typo\"")]
async fn misspelt_seed_fails_the_test() {
    let network = Network::new(1);
    let _node = node("a", network.host("a")).seed("typo").start().await.expect("start the node");
    sleep(secs(1)).await;
    // The other seed is added late, which is fine.
    network.host("b");
}

#[tokio::test]
async fn fault_that_would_do_nothing_panics() {
    let faults: [fn(&Network); 5] = [
        |network| network.partition(&["a"], &["typo"]),
        |network| network.partition(&["a", "b"], &[]),
        |network| network.partition(&["a", "b"], &["b"]),
        |network| network.kill("a"),
        |network| network.loss(20.0),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let network = Network::new(0);
        _ = (network.host("a"), network.host("b"));
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| fault(&network)));
        assert!(result.is_err(), "fault {number}");
    }
}

/// Runs a cluster through packet loss and a partition, and returns a log of the instances that each
/// watcher task saw and selected.
fn history(seed: u64) -> Vec<String> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().expect("a runtime");
    let lines = Arc::new(Mutex::new(Vec::new()));
    runtime.block_on(async {
        let network = Network::new(seed);
        let nodes = formed(&network).await;
        for cluster in &nodes {
            for task in 0..4 {
                tokio::spawn(record_choices(cluster.clone(), task, Arc::clone(&lines)));
            }
        }
        network.loss(0.2);
        network.partition(&["a"], &["b", "c", "d", "e"]);
        sleep(secs(20)).await;
        network.heal();
        sleep(secs(20)).await;
    });
    lines.lock().expect("no task panics").clone()
}

async fn record_choices(cluster: Cluster, task: usize, lines: Arc<Mutex<Vec<String>>>) {
    let since = Instant::now();
    let mut watch = cluster.watch("web");
    while let Some(instances) = watch.next().await {
        let chosen = select::weighted(&instances).map(|one| one.member.session);
        let order: Vec<_> =
            cluster.instances("web").into_iter().map(|one| one.member.name.clone()).collect();
        let line = format!("{:?} {} {task} {chosen:?} {order:?}", since.elapsed(), cluster.name());
        lines.lock().expect("no task panics").push(line);
    }
}

#[test]
fn same_seed_gives_the_same_run() {
    let first = history(7);
    assert!(first.len() > 60, "{first:#?}");
    assert_eq!(first, history(7));
    assert_ne!(first, history(8));
}
