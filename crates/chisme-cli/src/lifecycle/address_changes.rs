//! Tracks address changes of the interfaces, networks and host names given to `--advertise` and
//! `--bind`.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use chisme::Cluster;
use chisme::internal::{AddressWatch, Resolver};

use crate::config::advertised::{self, Advertised};
use crate::config::host_address::{HostAddress, bound};

/// How often an advertised host name is resolved.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(30);

/// Re-resolves `entries` and advertises any changed addresses, until the node stops. `known` holds
/// the currently advertised addresses.
pub(super) async fn follow(
    cluster: Cluster,
    entries: Vec<Advertised>,
    mut known: Vec<SocketAddr>,
    resolver: Resolver,
) {
    let mut addresses = AddressWatch::start();
    let has_host_name = entries.iter().any(Advertised::is_host_name);
    loop {
        tokio::select! {
            () = addresses.changed() => {}
            () = tokio::time::sleep(LOOKUP_INTERVAL), if has_host_name => {}
        }
        // Keep the current addresses on failure: the interface may get its old address back, and
        // DNS may recover.
        let Ok(now) = advertised::resolve(&entries, &resolver).await else { continue };
        if now == known {
            continue;
        }
        tracing::info!("--advertise: the host's addresses have changed: {now:?}");
        if cluster.set_advertised(now.clone()).await.is_err() {
            return;
        }
        known = now;
    }
}

/// Waits until a bound address is replaced by a new one on the same interface or network. Returns
/// the new address. The agent must then restart because its sockets cannot be rebound.
pub(super) async fn wait_for_other_bind(
    configured: &[HostAddress],
    known: &[SocketAddr],
) -> SocketAddr {
    if !configured.iter().any(HostAddress::may_change) {
        std::future::pending::<()>().await;
    }
    let mut addresses = AddressWatch::start();
    loop {
        addresses.changed().await;
        let is_gone = known.iter().any(|addr| UdpSocket::bind((addr.ip(), 0)).is_err());
        if !is_gone {
            continue;
        }
        let now = bound(configured).unwrap_or_default();
        if let Some(new) = now.into_iter().find(|addr| !known.contains(addr)) {
            return new;
        }
    }
}
