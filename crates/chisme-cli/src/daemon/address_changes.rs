//! Tracks address changes of the interfaces, networks and host names given to `--advertise` and
//! `--bind`.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use chisme::seed::Resolver;
use chisme::{AddressWatch, Cluster};

use crate::config::advertised::{self, Advertised};
use crate::config::host_address::{HostAddress, bound};

/// How often an advertised host name is resolved.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(30);

/// Advertises the addresses that the entries stand for, until the node stops. `known` are the
/// present ones.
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
        // An interface without an address may get the old one again, and DNS may recover.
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

/// Waits until an address at which the node listens is gone, and its interface or network has another one. Sockets cannot move
/// there.
pub(super) async fn wait_for_other_bind(
    places: &[HostAddress],
    known: &[SocketAddr],
) -> SocketAddr {
    if !places.iter().any(HostAddress::may_change) {
        std::future::pending::<()>().await;
    }
    let mut addresses = AddressWatch::start();
    loop {
        addresses.changed().await;
        let is_gone = known.iter().any(|addr| UdpSocket::bind((addr.ip(), 0)).is_err());
        if !is_gone {
            continue;
        }
        let now = bound(places).unwrap_or_default();
        if let Some(new) = now.into_iter().find(|addr| !known.contains(addr)) {
            return new;
        }
    }
}
