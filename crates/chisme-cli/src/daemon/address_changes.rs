//! Tracks address changes of the interfaces and networks given to `--advertise` and `--bind`.

use std::net::{SocketAddr, UdpSocket};

use chisme::{AddressWatch, Cluster};

use crate::config::host_address::{HostAddress, advertised, bound};

/// Advertises the address that an interface has got, until the node stops. `known` are the present ones.
pub(super) async fn follow(cluster: Cluster, places: Vec<HostAddress>, mut known: Vec<SocketAddr>) {
    let mut addresses = AddressWatch::start();
    loop {
        addresses.changed().await;
        // An interface without an address may get the old one again.
        let Ok(now) = advertised(&places) else { continue };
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
