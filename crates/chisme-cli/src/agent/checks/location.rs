//! Finds out where a service runs, if the agent advertises an address that its host does not have.
//!
//! Behind a NAT, services usually run beside the agent, and local clients get the host's own
//! address. But an agent in a container may advertise the container's host, and speak for services
//! that run there. In a container, only a connection attempt tells the two apart.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use chisme::{Cluster, Member};
use tokio::time::{sleep, timeout};

use super::tcp::Dialer;

/// The pause between two tests doubles within this range, until the service answers beside the
/// agent.
const MIN_TEST_INTERVAL: Duration = Duration::from_millis(500);
const MAX_TEST_INTERVAL: Duration = Duration::from_secs(4);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Docker's proxy accepts each connection to a published port, and closes it within this time if
/// the container refuses it.
const PROXY_CLOSE_TIME: Duration = Duration::from_millis(250);

/// Returns the address that this node advertises, if its host does not have that address.
pub(crate) fn translated_address(local: &Member) -> Option<IpAddr> {
    let advertised = local.endpoints.iter().next()?.ip();
    (local.service_ips().next() != Some(advertised)).then_some(advertised)
}

/// Returns whether this process has a network of its own, without a network card. On a host with
/// one, an advertised address belongs to a router, whose ports are not those of our services.
pub(crate) fn is_in_container() -> bool {
    let Ok(interfaces) = std::fs::read_dir("/sys/class/net") else { return false };
    !interfaces.flatten().any(|interface| interface.path().join("device").exists())
}

/// Tests a port until it answers beside the agent. Calls `found` with the advertised address if the
/// port answers only there, and with none if that was wrong.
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
        let permit = dialer.permit().await;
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

/// Returns whether a server accepts a connection, and keeps it open or greets its client.
async fn is_served(dialer: &Dialer, addr: SocketAddr) -> bool {
    let Some(stream) = connect(dialer, addr).await else { return false };
    match timeout(PROXY_CLOSE_TIME, stream.peek(&mut [0])).await {
        Ok(read) => read.is_ok_and(|bytes| bytes > 0),
        Err(_) => true,
    }
}
