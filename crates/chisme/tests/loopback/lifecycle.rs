//! Tests starting, joining, leaving and dropping a node.

use std::assert_matches;
use std::net::UdpSocket;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use chisme::internal::ClusterExt;
use chisme::{Cluster, Cookie, ErrorKind, MemberState, Service, StartError, StopReason, select};
use chisme_proto::ContactResult;

use super::{TIMEOUT, cookie, impatient, join, node, node_at, not_joined, started};

#[tokio::test]
async fn start_rejects_invalid_settings() {
    let no_name = Cluster::builder("nobody@").cookie(cookie()).start().await;
    assert_matches!(no_name, Err(StartError::InvalidSetting(_)));
    let no_cookie = Cluster::builder("a@h").start().await;
    assert_matches!(no_cookie, Err(StartError::InvalidSetting(text)) if text.contains("cookie"));
    let no_seed = Cluster::builder("a@h").cookie(cookie()).seed("not a seed").start().await;
    let error = no_seed.expect_err("the seed is invalid").to_string();
    assert!(error.contains("\"not a seed\""), "{error}");
}

/// The session must be timestamped before the cookie is stretched. Stretching is slow, so a process
/// that starts later could otherwise appear to be older.
#[tokio::test]
async fn session_is_timestamped_before_cookie_stretching() {
    let stretched = Cookie::new("a cookie that takes a while").expect("valid");
    let start = node("a@h", "127.0.0.1").cookie(stretched).start();
    // `join!` polls `start` first, so the clock is read while `start` waits for cookie stretching.
    let (started, waiting) = tokio::join!(start, async { SystemTime::now() });
    let session = started.expect("the node starts").snapshot().local().session;
    let waiting = waiting.duration_since(UNIX_EPOCH).expect("after 1970");
    assert!(u128::from(session.unix_millis()) <= waiting.as_millis(), "{session}");
}

#[tokio::test]
async fn node_joins_through_a_seed_file() {
    let a = started("a@h").await;
    let file = tempfile::NamedTempFile::new().expect("create a file");
    std::fs::write(&file, format!("{}\n", a.local_addrs()[0])).expect("write the seed");
    let b = node("b@h", "127.0.0.1").seed_file(file.path()).start().await.expect("the node starts");
    b.wait_for_members(2, TIMEOUT).await.expect("b joins a");
}

#[tokio::test]
async fn connect_reports_result_of_each_contact() {
    let (a, b) = (started("a@h").await, started("b@h").await);
    let to_a = a.local_addrs()[0].to_string();
    let first = b.try_connect(&to_a).await.expect("an address");
    assert_eq!(first.contacts[0].result, ContactResult::Joined(a.name().clone()));
    let again = b.try_connect(&to_a).await.expect("an address");
    assert_eq!(again.contacts[0].result, ContactResult::AlreadyKnown(a.name().clone()));
    assert_eq!(not_joined(&a, &to_a).await, ContactResult::Ourselves);
    let unknown = a.connect("no such seed").await.expect_err("the seed is invalid");
    assert!(unknown.to_string().contains("no such seed"), "{unknown}");
}

#[tokio::test]
async fn wrong_cookie_gets_no_response() {
    let a = started("a@h").await;
    let other = Cookie::new("another cookie than theirs").expect("valid");
    let b = node("b@h", "127.0.0.1").cookie(other).start().await.expect("start the node");
    let to_a = a.local_addrs()[0].to_string();
    assert_matches!(not_joined(&b, &to_a).await, ContactResult::Ignored(_));
    let counters = a.status().await.expect("the node is running").node.counters;
    assert!(counters.rejected(chisme::diagnostics::Rejection::UnknownKey) > 0);
    assert_eq!(counters.datagrams_sent, 0);
}

#[tokio::test]
async fn timeout_reports_number_of_live_members() {
    let a = started("a@h").await;
    let waited = Duration::from_millis(50);
    let error = a.wait_for_members(2, waited).await.expect_err("the node is alone");
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    assert!(error.to_string().contains("50ms"), "{error}");
}

#[tokio::test]
async fn leaving_node_is_left_dropped_is_down() {
    let (a, b, c) = (started("a@h").await, started("b@h").await, started("c@h").await);
    join(&b, &a).await;
    join(&c, &a).await;
    a.wait_for_members(3, TIMEOUT).await.expect("the three nodes have joined");
    b.leave().await;
    let port = c.local_addrs()[0];
    drop(c);
    let mut events = a.events();
    let gone = tokio::time::timeout(TIMEOUT, async {
        while a.snapshot().departed().len() < 2 {
            events.next().await;
        }
        a.snapshot()
    });
    let snapshot = gone.await.expect("in time");
    let departed = snapshot.departed();
    let state = |name: &str| departed.iter().find(|m| m.name.as_str() == name).map(|m| m.state);
    assert_eq!((state("b@h"), state("c@h")), (Some(MemberState::Left), Some(MemberState::Down)));
    // Dropping the node must have released its port.
    UdpSocket::bind(port).expect("the socket was closed");
}

#[tokio::test]
async fn dropped_handle_closes_socket() {
    let a = started("a@h").await;
    let events = a.events();
    let (addr, clone) = (a.local_addrs()[0], a.clone());
    drop(a);
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(UdpSocket::bind(addr).is_err(), "a clone still holds it");
    drop((clone, events));
    UdpSocket::bind(addr).expect("the drop has waited for the node");
}

/// Guards against tokio#4941, where one CPU-bound task starved a whole runtime of I/O.
#[tokio::test]
async fn blocked_runtime_does_not_stop_a_node_that_does_not_watch_it() {
    let a = node("a@h", "127.0.0.1").watch_runtime(false).start().await.expect("start the node");
    let b = started("b@h").await;
    join(&b, &a).await;
    // The test blocks its runtime from here on, so the node can only detect the crash if it runs on
    // another thread. A watched runtime would count as stalled after this sleep.
    std::thread::sleep(Duration::from_secs(3));
    drop(b);
    let end = Instant::now() + TIMEOUT;
    while a.snapshot().members().len() > 1 {
        assert!(Instant::now() < end, "the node does not run");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Guards against the problem in s2n-quic#1885, where the port was still in use after shutdown.
#[tokio::test]
async fn port_is_free_when_leave_returns() {
    let first = started("a@h").await;
    let addr = first.local_addrs()[0];
    first.leave().await;
    for _ in 0..50 {
        let node = Cluster::builder("a@h").cookie(cookie()).bind(addr).start().await;
        node.expect("the port is free").leave().await;
    }
}

#[tokio::test]
async fn port_is_free_after_a_drop_and_after_a_stop() {
    let addr = started("a@h").await.local_addrs()[0];
    let mut stopped = Vec::new();
    for _ in 0..50 {
        drop(node_at("a@h", addr).start().await.expect("the port is free"));
        let cluster = node_at("a@h", addr).start().await.expect("the port is free");
        cluster.stop().await;
        assert_eq!(cluster.stopped().await, StopReason::Stopped);
        stopped.push(cluster);
    }
}

#[tokio::test]
async fn stopped_node_owns_no_keys() {
    for ending in [StopReason::Left, StopReason::Stopped] {
        let a = started("a@h").await;
        let _registration =
            a.register(Service::new("shards", 1)).await.expect("register the service");
        let mut watch = a.watch("shards");
        assert_eq!(watch.next().await.map(|all| all.len()), Some(1));
        match ending {
            StopReason::Left => a.leave().await,
            _ => a.stop().await,
        }
        assert!(select::owner(&a.instances("shards"), "key").is_none(), "{ending}");
        assert!(select::owner(&a.members(), "key").is_none(), "{ending}");
        assert!(select::oldest(&a.members()).is_none() && a.readiness().is_err(), "{ending}");
        assert_eq!(watch.next().await, None);
        let error = a.wait_for_members(1, TIMEOUT).await.expect_err("stopped");
        assert_eq!(error.kind(), ErrorKind::Stopped);
    }
}

#[tokio::test]
async fn ping_measures_members_only() {
    let (a, b) = (started("a@h").await, started("b@h").await);
    join(&b, &a).await;
    let before = Instant::now();
    let rtt = a.ping("b@h").await.expect("the peer responds");
    assert!(rtt > Duration::ZERO && rtt <= before.elapsed(), "{rtt:?}");
    assert_eq!(a.ping("x@h").await.expect_err("no member").kind(), ErrorKind::Unreachable);
    assert_eq!(a.ping("x").await.expect_err("no name").kind(), ErrorKind::InvalidInput);
}

#[tokio::test]
async fn blocked_peers_go_down_and_recover() {
    let (a, b) = (impatient("a@h").await, impatient("b@h").await);
    join(&b, &a).await;
    a.block(b.local_addrs().to_vec()).await.expect("block the peer");
    let alone = async |cluster: &Cluster| {
        let mut events = cluster.events();
        while cluster.snapshot().members().len() > 1 {
            events.next().await;
        }
    };
    tokio::time::timeout(TIMEOUT, async { (alone(&a).await, alone(&b).await) })
        .await
        .expect("in time");
    a.block(Vec::new()).await.expect("block the peer");
    a.wait_for_members(2, TIMEOUT).await.expect("the peer comes back");
    b.wait_for_members(2, TIMEOUT).await.expect("the peer comes back");
    assert!(a.status().await.expect("the node is running").blocked > 0);
}

#[tokio::test]
async fn cookie_rotation_keeps_members_connected() {
    let (a, b) = (started("a@h").await, started("b@h").await);
    join(&b, &a).await;
    let new = Cookie::new("the cookie of next month").expect("valid");
    for (node, cookies) in
        [(&a, (cookie(), vec![new.clone()])), (&b, (new.clone(), vec![cookie()]))]
    {
        node.keyring().set_cookie(cookies.0, cookies.1).await.expect("set the cookie");
    }
    a.keyring().set_cookie(new, vec![cookie()]).await.expect("set the cookie");
    assert!(a.ping("b@h").await.is_ok() && b.ping("a@h").await.is_ok());
}
