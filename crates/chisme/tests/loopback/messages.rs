//! Tests publish and subscribe between real nodes.

use std::assert_matches;

use chisme::internal::ClusterExt;
use chisme::{Cluster, Cookie, Messages, NodeState, PublishError, Received};
use tokio::time::timeout;

use super::{TIMEOUT, impatient, join, started};

async fn next_received(messages: &mut Messages) -> Received {
    timeout(TIMEOUT, messages.next()).await.expect("in time").expect("the node runs")
}

/// Returns the next message's sender and text. Skips `Missed`, which a membership change can cause
/// at any time.
async fn next(messages: &mut Messages) -> (String, String) {
    loop {
        if let Received::Message(message) = next_received(messages).await {
            return (message.from.to_string(), message.text().into_owned());
        }
    }
}

async fn pair() -> (Cluster, Cluster) {
    let (a, b) = (started("a@h").await, started("b@h").await);
    join(&b, &a).await;
    (a, b)
}

#[tokio::test]
async fn subscribers_receive_messages_in_order() {
    let (a, b) = pair().await;
    let mut here = a.subscribe("cache");
    let mut there = b.subscribe("cache");
    let mut all = b.subscribe_all();
    a.publish("other", "x").await.expect("b has it");
    for n in 0..200 {
        a.publish("cache", format!("user:{n}")).await.expect("b has it");
    }
    assert_eq!(next(&mut all).await.1, "x");
    for n in 0..200 {
        let message = ("a@h".to_owned(), format!("user:{n}"));
        assert_eq!(next(&mut here).await, message);
        assert_eq!(next(&mut there).await, message);
    }
    a.leave().await;
    assert!(timeout(TIMEOUT, here.next()).await.expect("in time").is_none());
    assert_eq!(a.publish("cache", "late").await, Err(PublishError::Stopped));
}

#[tokio::test]
async fn slow_reader_gets_one_missed() {
    let alone = started("a@h").await;
    let mut messages = alone.subscribe_all();
    for n in 0..1_030 {
        alone.publish("cache", format!("{n}")).await.expect("a lone node can publish");
    }
    for n in 0..1_024 {
        assert_eq!(next(&mut messages).await.1, format!("{n}"));
    }
    alone.publish("cache", "next").await.expect("a lone node can publish");
    assert_eq!(next_received(&mut messages).await, Received::Missed);
    assert_matches!(next_received(&mut messages).await, Received::Message(_));
    assert_eq!(alone.state(), NodeState::First);
}

#[tokio::test]
async fn node_that_has_not_joined_sends_nothing() {
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let seed = silent.local_addr().expect("a local address").to_string();
    crate::turns::wait_for_turn();
    let builder = Cluster::builder("a@h").cookie(Cookie::random()).seed(&seed);
    let node = builder.bind(([127, 0, 0, 1], 0).into()).start().await.expect("start the node");
    let error = node.publish("cache", "user:42").await.expect_err("no peer has the message");
    assert_eq!((error, error.may_have_been_delivered()), (PublishError::NotJoined, false));
    assert_eq!(node.state(), NodeState::Joining);
}

#[tokio::test]
async fn long_message_is_refused() {
    let alone = started("a@h").await;
    alone.publish("t", vec![0; 16 * 1024 - 1]).await.expect("publish");
    let error = alone.publish("t", vec![0; 16 * 1024]).await.expect_err("one byte more");
    assert!(error.to_string().contains("this one has 16385"), "{error}");
}

#[tokio::test]
async fn partitioned_member_catches_up() {
    let (a, b, c) = (impatient("a@h").await, impatient("b@h").await, impatient("c@h").await);
    join(&b, &a).await;
    c.connect(&a.local_addrs()[0].to_string()).await.expect("an address");
    for node in [&a, &b, &c] {
        node.wait_for_members(3, TIMEOUT).await.expect("the nodes see each other");
    }
    let mut messages = c.subscribe("cache");
    a.publish("cache", "first").await.expect("b and c have it");
    assert_eq!(next(&mut messages).await.1, "first");

    let addrs =
        |nodes: &[&Cluster]| nodes.iter().flat_map(|node| node.local_addrs()).copied().collect();
    a.block(addrs(&[&c])).await.expect("block the peer");
    b.block(addrs(&[&c])).await.expect("block the peer");
    c.block(addrs(&[&a, &b])).await.expect("block the peer");
    for n in 0..100 {
        a.publish("cache", format!("user:{n}")).await.expect("b has it, and c is down soon");
    }
    for node in [&a, &b, &c] {
        node.block(Vec::new()).await.expect("block the peer");
    }
    for n in 0..100 {
        assert_eq!(next(&mut messages).await.1, format!("user:{n}"));
    }
}
