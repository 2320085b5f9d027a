//! Tests how a service observes members and their records, and what a stopped node reports.

use std::assert_matches;

use chisme::{
    Builder, Change, Cluster, Event, Events, ListChange, Member, NodeState, NotReady, Service,
};
use chisme_sim::{millis, secs, seeds};
use chisme_test::Network;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::{HOSTS, node};

/// Returns a builder for a node with a `db` service and an `rpc` tag that holds its address.
fn database(network: &Network, host: &str) -> Builder {
    let builder = node(host, network.host(host)).service(Service::new("db", 7_000));
    builder.tag("rpc", &format!("{host}:7000"))
}

async fn start(network: &Network, host: &str) -> Cluster {
    database(network, host).start().await.expect("start the node")
}

/// Starts a node without seeds.
async fn start_alone(network: &Network, host: &str) -> Cluster {
    let builder = Cluster::builder(format!("web@{host}")).cookie(chisme_test::cookie());
    builder.run_on(network.host(host)).start().await.expect("start the node")
}

fn rpc(member: &Member) -> Option<&str> {
    member.tag("rpc")
}

/// Returns the next event about a member.
async fn next(events: &mut Events) -> Event {
    loop {
        let event =
            timeout(secs(60), events.next()).await.expect("in time").expect("the node is running");
        if event.member().is_some() {
            return event;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn up_down_and_left_events_carry_the_initial_tags() {
    let network = Network::new(1);
    let a = start(&network, "a").await;
    let mut events = a.events();
    let _b = start(&network, "b").await;
    assert_matches!(next(&mut events).await, Event::Up(b) if rpc(&b) == Some("b:7000"));
    let c = start(&network, "c").await;
    assert_matches!(next(&mut events).await, Event::Up(c) if rpc(&c) == Some("c:7000"));
    sleep(secs(10)).await;

    network.kill("b");
    assert_matches!(next(&mut events).await, Event::Down(b) if rpc(&b) == Some("b:7000"));
    c.leave().await;
    assert_matches!(next(&mut events).await, Event::Left(c) if rpc(&c) == Some("c:7000"));
    let snapshot = a.snapshot();
    let departed: Vec<_> = snapshot.departed().iter().map(rpc).collect();
    assert_eq!(departed, [Some("b:7000"), Some("c:7000")]);
}

#[tokio::test(start_paused = true)]
async fn departed_member_loses_its_record_after_the_retention_time() {
    let network = Network::new(1);
    let a =
        database(&network, "a").record_retention(secs(100)).start().await.expect("start the node");
    let b = start(&network, "b").await;
    sleep(secs(5)).await;
    b.leave().await;
    sleep(secs(98)).await;
    assert_eq!(rpc(&a.snapshot().departed()[0]), Some("b:7000"));
    sleep(secs(3)).await;
    let departed = a.snapshot().departed()[0].clone();
    assert_eq!((rpc(&departed), departed.is_record_known), (None, false));
}

#[tokio::test(start_paused = true)]
async fn waits_return_with_all_records_despite_loss() {
    for seed in seeds(10) {
        let network = Network::new(seed);
        let mut nodes = Vec::new();
        for host in HOSTS {
            nodes.push(start(&network, host).await);
        }
        sleep(secs(5)).await;
        network.loss(0.3);
        let late = start(&network, "late").await;
        late.wait_for_members(2, secs(60)).await.expect("the late node joins");
        assert!(late.readiness().is_ok());
        assert_eq!(late.instances("db").len(), HOSTS.len() + 1, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn updated_event_lists_the_changes() {
    let network = Network::new(1);
    let (a, b) = (start(&network, "a").await, start(&network, "b").await);
    sleep(secs(5)).await;
    let (mut own, mut other) = (b.events(), a.events());
    b.edit_tags(|tags| tags.extend([("rpc", "b:7001"), ("zone", "eu-1")]))
        .await
        .expect("valid tags");
    for events in [&mut own, &mut other] {
        let Event::Updated(_, changes) = next(events).await else { panic!("not an update") };
        let texts: Vec<String> = changes.iter().map(Change::to_string).collect();
        assert_eq!(texts, [r#"tag rpc: "b:7000" -> "b:7001""#, r#"tag zone added: "eu-1""#]);
    }
}

#[tokio::test(start_paused = true)]
async fn member_watch_follows_the_member_list() {
    let network = Network::new(1);
    let a = start(&network, "a").await;
    let mut watch = a.watch_members();
    assert_eq!(watch.next().await, Some(a.members()));

    let b = start(&network, "b").await;
    let changes = watch.next_changes().await.expect("the node is running");
    assert_matches!(&changes[..], [ListChange::Added(b)] if rpc(b) == Some("b:7000"));

    b.edit_tags(|tags| tags.insert("rpc", "b:7001")).await.expect("a valid tag");
    let changes = watch.next_changes().await.expect("the node is running");
    assert_matches!(&changes[..], [ListChange::Changed(b)] if rpc(b) == Some("b:7001"));

    // A restart between two reads is reported as a removal followed by an addition.
    b.leave().await;
    let _b = start(&network, "b").await;
    sleep(secs(5)).await;
    let changes = watch.next_changes().await.expect("the node is running");
    let [ListChange::Removed(old), ListChange::Added(new)] = &changes[..] else {
        panic!("{changes:?}");
    };
    assert_eq!((rpc(old), rpc(new)), (Some("b:7001"), Some("b:7000")));

    assert!(timeout(secs(60), watch.next()).await.is_err(), "nothing has changed");
    a.stop().await;
    assert_eq!(watch.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn stopped_node_reports_stopped_and_ends_its_watches() {
    let network = Network::new(1);
    let mut nodes = Vec::new();
    for host in ["a", "b", "c", "d"] {
        nodes.push(start(&network, host).await);
    }
    sleep(secs(5)).await;
    nodes[0].stop().await;
    nodes[1].leave().await;
    network.kill("c");
    sleep(secs(60)).await;
    for ended in &nodes[..3] {
        assert_eq!((ended.state(), ended.state()), (NodeState::Stopped, NodeState::Stopped));
        assert_eq!(ended.readiness(), Err(NotReady::Stopped));
        assert_eq!(ended.watch("db").next().await, None);
        assert_eq!(ended.watch_members().next().await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn down_member_is_forgotten_in_a_quiet_cluster() {
    let network = Network::new(1);
    let builder = database(&network, HOSTS[0]).record_retention(secs(60)).forget_after(secs(300));
    let observer = builder.start().await.expect("start the node");
    let _other = start(&network, HOSTS[1]).await;
    sleep(secs(5)).await;
    network.kill(HOSTS[1]);
    sleep(secs(299)).await;
    assert_eq!(observer.snapshot().departed().len(), 1);
    sleep(secs(3)).await;
    assert_eq!(observer.snapshot().departed().len(), 0);
}

/// The peer would answer only 40 separate handshakes in time.
#[tokio::test(start_paused = true)]
async fn concurrent_connect_calls_share_one_attempt() {
    let network = Network::new(1);
    let _peer = start_alone(&network, "c").await;
    let cluster = start_alone(&network, "d").await;
    let mut calls = JoinSet::new();
    for _ in 0..200 {
        let cluster = cluster.clone();
        calls.spawn(async move { cluster.connect("c").await });
    }
    for result in calls.join_all().await {
        assert_eq!(result.expect("the peer answers")[0].as_str(), "web@c");
    }
}

#[tokio::test(start_paused = true)]
async fn later_connect_call_does_not_fail_with_an_earlier_one() {
    let network = Network::new(1);
    let _peer = start_alone(&network, "c").await;
    let cluster = start_alone(&network, "d").await;
    network.partition(&["c"], &["d"]);
    let later = async {
        sleep(millis(2_900)).await;
        network.heal();
        cluster.connect("c").await
    };
    let (_, later) = tokio::join!(cluster.connect("c"), later);
    later.expect("the peer answers");
}

#[tokio::test(start_paused = true)]
async fn connect_call_that_exceeds_the_limit_says_so() {
    let network = Network::new(1);
    let cluster = start_alone(&network, "a").await;
    let mut calls = JoinSet::new();
    for host in 0..65 {
        let cluster = cluster.clone();
        calls.spawn(async move { cluster.connect(&format!("192.0.2.{host}")).await });
    }
    let first = calls.join_next().await.expect("there are calls").expect("no panic");
    assert!(first.expect_err("nobody is there").to_string().contains("too many addresses"));
}
