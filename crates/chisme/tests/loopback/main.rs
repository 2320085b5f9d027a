//! Integration tests that run nodes on real loopback sockets.

mod addresses;
mod builder;
mod coexistence;
mod crashes;
mod errors;
mod events;
mod health;
mod hung_runtime;
mod lifecycle;
mod messages;
mod ports;
mod services;
mod tower_discover;
mod turns;
mod without_tokio;

use std::net::SocketAddr;
use std::time::Duration;

use chisme::internal::ClusterExt;
use chisme::{Builder, Cluster, Cookie};
use chisme_proto::ContactResult;

use self::ports::unused_addr;

/// The timeout for every wait. Deliberately generous, since it only guards against hangs.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns a cookie of 64 hex digits. Cookies in this format need no key stretching.
pub(crate) fn cookie() -> Cookie {
    Cookie::new(&"5a".repeat(32)).expect("64 digits are a cookie")
}

/// A timeout that does not expire within a test.
pub(crate) const NEVER: Duration = Duration::from_secs(300);

/// Returns a builder for a node on an unused port of `ip`.
pub(crate) fn node(name: &str, ip: &str) -> Builder {
    node_at(name, unused_addr(ip))
}

/// Returns a builder for a node bound to `addr`.
///
/// Suspicions do not time out, so a busy machine cannot cause a healthy member to be declared down.
/// Crashes are still detected because probes to a closed port are refused.
pub(crate) fn node_at(name: &str, addr: SocketAddr) -> Builder {
    Cluster::builder(name).cookie(cookie()).bind(addr).down_after(NEVER)
}

/// Starts a node that declares a member down after less than a second of silence. On a busy
/// machine, this may also happen to healthy members.
pub(crate) async fn impatient(name: &str) -> Cluster {
    let time = Duration::from_millis(800);
    // Shorten `max_freeze` too. On loopback, a silent member's kernel still responds, so the member
    // counts as frozen.
    node(name, "127.0.0.1").down_after(time).max_freeze(time).start().await.expect("start the node")
}

/// Starts a node on a free port of 127.0.0.1.
pub(crate) async fn started(name: &str) -> Cluster {
    node(name, "127.0.0.1").start().await.expect("start the node")
}

pub(crate) fn port(cluster: &Cluster) -> u16 {
    cluster.local_addrs()[0].port()
}

/// Connects to `to`, expecting the join to fail, and returns the first contact's result.
pub(crate) async fn not_joined(from: &Cluster, to: &str) -> ContactResult {
    let report = from.try_connect(to).await.expect("an address");
    assert!(!report.joined(), "{report:?}");
    report.contacts[0].result.clone()
}

/// Connects `from` to `to` and waits until both see each other.
pub(crate) async fn join(from: &Cluster, to: &Cluster) {
    from.connect(&to.local_addrs()[0].to_string()).await.expect("an address");
    from.wait_for_members(2, TIMEOUT).await.expect("the node sees its peer");
    to.wait_for_members(2, TIMEOUT).await.expect("the other sees it");
}

/// Waits until the node has begun to open at least `count` lifelines.
pub(crate) async fn lifelines_opened(cluster: &Cluster, count: u64) {
    let opened = async {
        loop {
            let status = cluster.status().await.expect("the node is running");
            if status.node.counters.lifelines_opened >= count {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, opened).await.expect("the node opens lifelines");
}

/// Waits until `holds` returns true, checking again after each event.
pub(crate) async fn until(cluster: &Cluster, holds: impl Fn(&Cluster) -> bool) {
    let mut events = cluster.events();
    let seen = async {
        while !holds(cluster) {
            events.next().await.expect("the node runs");
        }
    };
    tokio::time::timeout(TIMEOUT, seen).await.expect("in time");
}
