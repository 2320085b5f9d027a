//! Tests the detection of crashed or frozen processes on live hosts, and the handling of
//! unauthenticated TCP connections.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use chisme::internal::ClusterExt;
use chisme::{Cluster, Member, MemberState};

use super::{NEVER, TIMEOUT, join, lifelines_opened, node, unused_addr};

async fn started(name: &str, ip: &str) -> Cluster {
    node(name, ip).start().await.expect("start the node")
}

async fn counter(cluster: &Cluster, wanted: &str) -> u64 {
    let counters = cluster.status().await.expect("the node is running").node.counters;
    counters.iter().find(|(name, _)| name == wanted).expect("a counter").1
}

/// Waits until `cluster` lists `name` as departed and returns the member's state.
async fn gone(cluster: &Cluster, name: &str) -> MemberState {
    let mut events = cluster.events();
    let gone = async {
        loop {
            let snapshot = cluster.snapshot();
            if let Some(one) = snapshot.departed().iter().find(|one| one.name.as_str() == name) {
                return one.state;
            }
            events.next().await;
        }
    };
    let Ok(state) = tokio::time::timeout(TIMEOUT, gone).await else {
        panic!("{name} is still up: {:#?}\n{:#?}", cluster.members(), cluster.status().await);
    };
    state
}

async fn crash_is_noticed(on: [&str; 2], lifelines: bool) {
    let start = |name, ip| node(name, ip).lifelines(lifelines).start();
    let (a, b) = (start("a@h", on[0]).await, start("b@h", on[1]).await);
    let (a, b) = (a.expect("the node starts"), b.expect("the node starts"));
    join(&b, &a).await;
    drop(b);
    assert_eq!(gone(&a, "b@h").await, MemberState::Down);
    assert_eq!(counter(&a, "crashes_found").await, 1);
    // Join another node to check that the sockets survived the ICMP error.
    let c = started("c@h", on[1]).await;
    join(&c, &a).await;
}

#[tokio::test]
async fn crash_is_detected_over_ipv4() {
    crash_is_noticed(["127.0.0.1", "127.0.0.1"], true).await;
}

#[tokio::test]
#[ignore = "needs IPv6"]
async fn crash_is_detected_over_ipv6() {
    crash_is_noticed(["::1", "::1"], true).await;
}

#[tokio::test]
async fn crash_is_detected_without_lifelines() {
    crash_is_noticed(["127.0.0.1", "127.0.0.1"], false).await;
}

/// Starts a two-node cluster. The first node declares a member down after 2 s of silence, or after
/// the member's `max_freeze` if its kernel still responds.
async fn pair(on: &str, max_freeze: Duration) -> (Cluster, Cluster) {
    let a = node("a@h", on).down_after(Duration::from_secs(2));
    let a = a.start().await.expect("start the node");
    let b = node("b@h", on).down_after(Duration::from_secs(2)).max_freeze(max_freeze);
    let b = b.start().await.expect("start the node");
    join(&b, &a).await;
    (a, b)
}

#[tokio::test]
async fn blocked_member_looks_like_a_dead_host() {
    let (a, b) = pair("127.0.0.1", NEVER).await;
    a.block(b.local_addrs().to_vec()).await.expect("block the peer");
    assert_eq!(gone(&a, "b@h").await, MemberState::Down);
}

/// Suspicions never time out in this test, so the nodes must detect the crash from the closed
/// sockets.
#[tokio::test]
async fn crash_is_detected_by_all_nodes_without_a_timeout() {
    let mut nodes = Vec::new();
    for n in 0..6 {
        let builder = node(&format!("n{n}@h"), "127.0.0.1");
        nodes.push(builder.start().await.expect("start the node"));
        if n > 0 {
            join(&nodes[n], &nodes[0]).await;
        }
    }
    for node in &nodes {
        node.wait_for_members(6, TIMEOUT).await.expect("the nodes see each other");
        lifelines_opened(node, 3).await;
    }
    drop(nodes.remove(3));
    for node in &nodes {
        assert_eq!(gone(node, "n3@h").await, MemberState::Down);
    }
}

/// An ICMP error for one address must not affect traffic to healthy peers.
#[tokio::test]
async fn icmp_errors_do_not_affect_healthy_members() {
    let begun = Instant::now();
    let (a, b) = (started("a@h", "127.0.0.1").await, started("b@h", "127.0.0.1").await);
    join(&b, &a).await;
    let closed = unused_addr("127.0.0.1");
    let elsewhere = a.connect("127.0.0.1:1");
    let at_closed = closed.to_string();
    let more = a.connect(&at_closed);
    let pings = async {
        for _ in 0..50 {
            a.ping("b@h").await.expect("the peer responds");
        }
    };
    let (_, _, ()) = tokio::join!(elsewhere, more, pings);
    assert_eq!(a.snapshot().members().len(), 2);
    assert_eq!(counter(&a, "crashes_found").await, 0);
    let rtt = a.snapshot().member(b.name()).and_then(Member::rtt);
    assert!(rtt.is_some_and(|rtt| rtt <= begun.elapsed()), "{rtt:?}");
}

/// Opens a connection, sends `first`, and waits until the node closes it.
fn expect_closed(node: &Cluster, first: &[u8]) {
    let mut stream = TcpStream::connect(node.local_addrs()[0]).expect("connect");
    stream.set_read_timeout(Some(TIMEOUT)).expect("not zero");
    stream.write_all(first).expect("write");
    match stream.read_to_end(&mut Vec::new()) {
        Ok(chisme_proto::Greeting::LEN) => {}
        Err(error) if error.kind() == ErrorKind::ConnectionReset => {}
        other => panic!("a stranger gets only the greeting: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_connections_are_closed() {
    let node = started("a@h", "127.0.0.1").await;
    for (first, rejected) in [
        (&b""[..], None),
        (&[0, 5, 1, 2], None),
        (&[0xff; 300], None),
        (&[0, 4, 1, 2, 3, 4], Some("rejected_malformed")),
    ] {
        tokio::task::block_in_place(|| expect_closed(&node, first));
        if let Some(reason) = rejected {
            assert_eq!(counter(&node, reason).await, 1);
        }
    }
}

/// Linux only, because these tests need half-open connections or multiple loopback addresses.
#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::net::{SocketAddr, TcpStream};
    use std::time::{Duration, Instant};

    use chisme::MemberState;
    use chisme::internal::ClusterExt;
    use socket2::{Domain, Socket, Type};

    use super::{counter, gone, pair, started};
    use crate::{join, lifelines_opened};

    /// Checks that a silent member whose kernel still responds is declared down after `max_freeze`
    /// rather than `down_after`.
    async fn busy_member_has_more_time(on: &str) {
        let (a, b) = pair(on, Duration::from_secs(4)).await;
        // Assert only a lower bound on the time so that a slow machine cannot fail the test.
        let silent = Instant::now();
        b.block(a.local_addrs().to_vec()).await.expect("block the peer");
        assert_eq!(gone(&a, "b@h").await, MemberState::Down);
        assert!(silent.elapsed() > Duration::from_secs(3), "{:?}", silent.elapsed());
    }

    #[tokio::test]
    async fn max_freeze_applies_to_busy_member_over_ipv4() {
        busy_member_has_more_time("127.0.0.1").await;
    }

    #[tokio::test]
    #[ignore = "needs IPv6"]
    async fn max_freeze_applies_to_busy_member_over_ipv6() {
        busy_member_has_more_time("::1").await;
    }

    /// Connects from 127.0.0.`host`, to avoid exhausting the ports that other tests need on
    /// 127.0.0.1.
    fn connect_from(host: u8, to: SocketAddr) -> io::Result<TcpStream> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from(([127, 0, 0, host], 0)).into())?;
        socket.connect(&to.into())?;
        Ok(socket.into())
    }

    /// An unauthenticated client opens 10,000 connections and keeps many of them open. This must
    /// not evict lifelines from other addresses. The `lifelines` unit tests check the exact limits.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow: opens many connections"]
    async fn connection_flood_does_not_evict_lifelines() {
        let (a, b) = (started("a@h", "127.0.0.1").await, started("b@h", "127.0.0.1").await);
        join(&b, &a).await;
        lifelines_opened(&b, 1).await;
        let addr = a.local_addrs()[0];
        let open = || (0..1_000).filter_map(|_| connect_from(9, addr).ok()).collect::<Vec<_>>();
        let _held = tokio::task::block_in_place(|| {
            (1..10).for_each(|_| drop(open()));
            open()
        });
        a.ping("b@h").await.expect("the peer responds");
        assert_eq!((a.snapshot().members().len(), b.snapshot().members().len()), (2, 2));
        assert_eq!(counter(&b, "lifelines_ended").await, 0);
    }
}
