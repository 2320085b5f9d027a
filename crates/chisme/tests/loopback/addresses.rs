//! Tests binding and advertising IPv4 and IPv6 addresses.

use std::assert_matches;
use std::net::{SocketAddr, UdpSocket};

use chisme::diagnostics::Warning;
use chisme::{Event, StartError};
use chisme_proto::ContactResult;

use super::{TIMEOUT, join, node, node_at, not_joined, port, started, unused_addr};

#[tokio::test]
async fn nodes_join_over_ipv4() {
    let (a, b) = (started("a@h").await, started("b@h").await);
    join(&b, &a).await;
    let seen = a.snapshot();
    let addrs: Vec<_> = seen.others().next().expect("a peer").addrs().collect();
    assert_eq!(addrs, [b.local_addrs()[0]]);
}

#[tokio::test]
#[ignore = "needs IPv6"]
async fn nodes_join_over_ipv6() {
    let a = node("a@h", "::1").start().await.expect("start the node");
    let b = node("b@h", "::1").start().await.expect("start the node");
    join(&b, &a).await;
    assert!(a.snapshot().others().next().expect("a peer").addrs().all(|addr| addr.is_ipv6()));
    assert!(b.ping("a@h").await.expect("the peer responds") < TIMEOUT);
}

#[tokio::test]
#[ignore = "needs IPv6"]
async fn one_dual_stack_socket_serves_both_families() {
    let both = node("both@h", "::")
        .advertise("127.0.0.1:0".parse().expect("an address"))
        .advertise("[::1]:0".parse().expect("an address"))
        .start()
        .await
        .expect("start the node");
    let v4 = started("v4@h").await;
    let v6 = node("v6@h", "::1").start().await.expect("start the node");
    let at = |ip: &str| format!("{ip}:{}", port(&both));
    v4.connect(&at("127.0.0.1")).await.expect("join");
    v6.connect(&at("[::1]")).await.expect("join");
    let seen = both.wait_for_members(3, TIMEOUT).await.expect("both came");
    assert_eq!(seen.members().len(), 3);
    assert!(v4.ping("both@h").await.is_ok() && v6.ping("both@h").await.is_ok());
}

#[tokio::test]
#[ignore = "needs IPv6"]
async fn one_socket_per_family_serves_both() {
    let both =
        node("both@h", "127.0.0.1").bind(unused_addr("::1")).start().await.expect("start the node");
    let v6 = node("v6@h", "::1").start().await.expect("start the node");
    let v4 = started("v4@h").await;
    v4.connect(&both.local_addrs()[0].to_string()).await.expect("join");
    v6.connect(&both.local_addrs()[1].to_string()).await.expect("join");
    both.wait_for_members(3, TIMEOUT).await.expect("both came");
}

#[tokio::test]
async fn unspecified_address_is_advertised_as_configured() {
    let a = node("a@h", "0.0.0.0")
        .advertise("127.0.0.1:0".parse().expect("an address"))
        .start()
        .await
        .expect("start the node");
    let b = started("b@h").await;
    b.connect(&format!("127.0.0.1:{}", port(&a))).await.expect("an address");
    let seen = b.wait_for_members(2, TIMEOUT).await.expect("the node sees its peer");
    let addrs: Vec<_> = seen.others().next().expect("a peer").addrs().collect();
    assert_eq!(addrs, [SocketAddr::from(([127, 0, 0, 1], port(&a)))]);
}

#[tokio::test]
#[ignore = "slow: waits for real timeouts"]
async fn unreached_advertised_address_is_reported() {
    let silent = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let advertised = silent.local_addr().expect("a local address");
    let wrong = node("wrong@h", "127.0.0.1").advertise(advertised).start().await;
    let wrong = wrong.expect("the node starts");
    let mut events = wrong.events();
    let a = started("a@h").await;
    join(&wrong, &a).await;
    let reported = async {
        loop {
            if let Some(Event::Warning(Warning::Unreached { advertised, .. })) = events.next().await
            {
                return advertised;
            }
        }
    };
    let reported = tokio::time::timeout(TIMEOUT, reported).await;
    assert_eq!(reported.expect("a report"), advertised);
    assert_eq!(a.snapshot().members().len(), 2);
}

#[tokio::test]
async fn port_in_use_is_named_in_error() {
    let taken = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let addr = taken.local_addr().expect("a local address");
    let error = node_at("a@h", addr).start().await.expect_err("the port is taken");
    assert_matches!(&error, StartError::Bind { addr: at, .. } if *at == addr);
    assert!(error.to_string().contains(&addr.to_string()), "{error}");
}

#[tokio::test]
async fn second_bind_address_in_the_same_family_is_rejected() {
    let builder = node("a@h", "127.0.0.1").bind("127.0.0.2:0".parse().expect("an address"));
    let error = builder.start().await.expect_err("two of one family");
    assert_matches!(error, StartError::InvalidSetting(_));
}

#[tokio::test]
async fn closed_port_does_not_stop_node() {
    let a = started("a@h").await;
    let closed = unused_addr("127.0.0.1");
    assert_eq!(not_joined(&a, &closed.to_string()).await, ContactResult::PortClosed);
    let b = started("b@h").await;
    join(&b, &a).await;
}
