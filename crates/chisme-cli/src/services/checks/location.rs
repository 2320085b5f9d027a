//! Detects where a service runs when the agent advertises a non-local address.
//!
//! Behind a NAT, services usually run on the agent's host, and local clients get the host's own
//! address. However, an agent in a container may advertise the container's host and register
//! services that run there. Only a connection attempt can distinguish the two cases.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use chisme::internal::MemberExt;
use chisme::{Cluster, Member};
use tokio::time::{sleep, timeout};

use super::tcp::Dialer;
use crate::api::health_check::CheckTarget;

/// The initial delay between connection attempts. It grows exponentially up to
/// [`MAX_TEST_INTERVAL`].
const MIN_TEST_INTERVAL: Duration = Duration::from_millis(500);
const MAX_TEST_INTERVAL: Duration = Duration::from_secs(4);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long to wait for Docker's proxy to hang up. The proxy accepts every connection to a
/// published port, and then closes it if the container refuses.
const PROXY_CLOSE_TIME: Duration = Duration::from_millis(250);

/// Returns this node's advertised address if that address is not local, as behind a NAT.
pub(crate) fn translated_address(local: &Member) -> Option<IpAddr> {
    let advertised = local.addr()?.ip();
    (local.service_ips().next() != Some(advertised)).then_some(advertised)
}

/// Returns whether this process appears to be in a container, meaning that no network interface is
/// backed by a device.
///
/// Only in a container is it worth looking for services on a non-local advertised address.
/// Elsewhere, such an address belongs to a router, whose open ports say nothing about our services.
pub(crate) fn is_in_container() -> bool {
    let Ok(interfaces) = std::fs::read_dir("/sys/class/net") else { return false };
    !interfaces.flatten().any(|interface| interface.path().join("device").exists())
}

/// Polls `port` until it accepts connections on the agent's own address.
///
/// Calls `found` with the advertised address if the port is open only there, and later with `None`
/// if the service turns out to be local after all.
pub(crate) async fn locate(
    cluster: Cluster,
    dialer: Dialer,
    port: u16,
    mut found: impl AsyncFnMut(Option<IpAddr>),
) {
    let mut reported = None;
    let mut interval = MIN_TEST_INTERVAL;
    loop {
        let local = cluster.snapshot().local().clone();
        let Some(advertised) = translated_address(&local) else { break };
        let Some(own) = local.service_ips().next() else { break };
        let permit = dialer.permit(&CheckTarget::Port).await;
        if connect(&dialer, (own, port).into()).await.is_some() {
            break;
        }
        if reported != Some(advertised) && is_served(&dialer, (advertised, port).into()).await {
            tracing::warn!(
                "port {port} answers at the advertised address {advertised} and not at {own}, so \
                 its service is offered and checked at {advertised}: register the service with an \
                 address to choose for yourself"
            );
            reported = Some(advertised);
            found(reported).await;
        }
        drop(permit);
        sleep(interval).await;
        interval = MAX_TEST_INTERVAL.min(interval * 2);
    }
    if reported.is_some() {
        found(None).await;
    }
}

async fn connect(dialer: &Dialer, addr: SocketAddr) -> Option<tokio::net::TcpStream> {
    timeout(CONNECT_TIMEOUT, dialer.connect(&addr.to_string())).await.ok()?.ok()
}

/// Returns whether a server at `addr` accepts a connection and then either keeps it open or sends
/// data.
async fn is_served(dialer: &Dialer, addr: SocketAddr) -> bool {
    let Some(stream) = connect(dialer, addr).await else { return false };
    match timeout(PROXY_CLOSE_TIME, stream.peek(&mut [0])).await {
        Ok(read) => read.is_ok_and(|bytes| bytes > 0),
        Err(_) => true,
    }
}
