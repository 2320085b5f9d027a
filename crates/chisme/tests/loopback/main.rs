//! Nodes on real sockets of the loopback interface.

mod addresses;
mod crashes;
mod events;
mod health;
mod hung_runtime;
mod lifecycle;
mod messages;
mod neighbours;
mod ports;
mod services;

use std::net::SocketAddr;
use std::time::Duration;

use chisme::status::ContactResult;
use chisme::{Builder, Cluster, ConnectError, Cookie};

use self::ports::unused_addr;

/// The deadline of every wait. It only ends a test that hangs.
pub(crate) const SOON: Duration = Duration::from_secs(120);

/// Returns a cookie of 64 hexadecimal digits. Such a cookie is used as the key itself, without
/// stretching.
pub(crate) fn cookie() -> Cookie {
    Cookie::new(&"5a".repeat(32)).expect("64 digits are a cookie")
}

/// A timeout that does not expire within a test.
pub(crate) const NEVER: Duration = Duration::from_secs(300);

/// Returns the builder of a node on an unused port of `ip`.
pub(crate) fn node(name: &str, ip: &str) -> Builder {
    node_at(name, unused_addr(ip))
}

/// Returns the builder of a node that is bound to `addr`. Its suspicions do not expire, so a busy
/// machine cannot make it report a running member down. It still detects a crash, because the
/// member's host refuses Pings.
pub(crate) fn node_at(name: &str, addr: SocketAddr) -> Builder {
    Cluster::builder(name).cookie(cookie()).bind(addr).down_after(NEVER)
}

/// Starts a node that reports a silent member down within a second. On a busy machine, that can be any member.
pub(crate) async fn impatient(name: &str) -> Cluster {
    let time = Duration::from_millis(800);
    // This host still answers for a silent member, so both settings matter.
    node(name, "127.0.0.1").down_after(time).max_freeze(time).start().await.expect("it starts")
}

/// Starts a node on a free port of 127.0.0.1.
pub(crate) async fn started(name: &str) -> Cluster {
    node(name, "127.0.0.1").start().await.expect("it starts")
}

pub(crate) fn port(cluster: &Cluster) -> u16 {
    cluster.local_addrs()[0].port()
}

/// Connects to an address where no member is joined, and returns what it said.
pub(crate) async fn not_joined(from: &Cluster, to: &str) -> ContactResult {
    match from.connect(to).await {
        Err(ConnectError::NotJoined(report)) => report.contacts[0].result.clone(),
        other => panic!("{other:?}"),
    }
}

/// Connects `from` to `to`, and waits until both see each other.
pub(crate) async fn join(from: &Cluster, to: &Cluster) {
    let report = from.connect(&to.local_addrs()[0].to_string()).await.expect("an address");
    assert!(report.joined(), "{report:?}");
    from.wait_for_members(2, SOON).await.expect("it sees the other");
    to.wait_for_members(2, SOON).await.expect("the other sees it");
}

/// Waits until `holds` returns true for `cluster`. It is called after each event.
pub(crate) async fn until(cluster: &Cluster, holds: impl Fn(&Cluster) -> bool) {
    let mut events = cluster.events();
    let seen = async {
        while !holds(cluster) {
            events.next().await.expect("the node runs");
        }
    };
    tokio::time::timeout(SOON, seen).await.expect("in time");
}
