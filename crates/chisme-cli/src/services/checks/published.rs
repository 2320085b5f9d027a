//! Checks that a service listens on its published address.
//!
//! Many programs listen on loopback only, or on IPv4 only. They pass a health check at 127.0.0.1,
//! although clients cannot reach them at the published address.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use chisme::{Cluster, Instance, Service};
use chisme_terminal::io_message;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::http;
use super::location::translated_address;
use super::tcp::{Dialer, Failure, is_resource_exhaustion};
use crate::api::health_check::CheckTarget;

/// How long to wait for loopback, in case a firewall drops the connection there.
const LOOPBACK_TIMEOUT: Duration = Duration::from_millis(200);

/// Verifies that a service's port is open on the addresses that this node publishes.
pub(crate) struct PublishedPort {
    cluster: Cluster,
    service: Service,
    /// What the last run has verified, if it has passed.
    pub(super) verified: Option<Verified>,
    /// The [address to publish](Verified::address) that the `port` check has found last.
    pub(super) last_address: Option<IpAddr>,
}

/// The cached result of successfully verifying the published addresses.
pub(super) struct Verified {
    tested: Vec<IpAddr>,
    /// The address that the service listens on, unless it answers at all of the node's addresses:
    /// `0.0.0.0`, `::` or loopback.
    pub(super) address: Option<IpAddr>,
}

/// A connection to the service.
pub(super) struct Connected {
    pub(super) stream: TcpStream,
    pub(super) verified: Verified,
}

impl Connected {
    fn new(stream: TcpStream, instance: &Instance, address: Option<IpAddr>) -> Self {
        Self { stream, verified: Verified { tested: instance.ips(), address } }
    }
}

impl PublishedPort {
    pub(crate) const fn new(cluster: Cluster, service: Service) -> Self {
        Self { cluster, service, verified: None, last_address: None }
    }

    /// Returns the same port, without the results of earlier checks.
    pub(super) fn fresh_copy(&self) -> Self {
        Self::new(self.cluster.clone(), self.service.clone())
    }

    /// Verifies the published addresses after a loopback check of the service's port has passed.
    /// Returns the [address to publish](Verified::address).
    ///
    /// The result is cached while the check keeps passing, so that the extra connections do not
    /// clutter the service's log.
    pub(super) async fn confirm(
        &mut self,
        check: &CheckTarget,
        earlier: Option<Verified>,
        dialer: &Dialer,
    ) -> Result<Option<IpAddr>, Failure> {
        if self.service.address().is_some() || loopback_port(check) != Some(self.service.port()) {
            return Ok(None);
        }
        let verified = match earlier {
            Some(earlier) if earlier.tested == self.instance().ips() => earlier,
            _ => self.connect(dialer).await?.verified,
        };
        Ok(self.verified.insert(verified).address)
    }

    /// Connects through loopback if the published addresses are still the verified ones, and
    /// otherwise like [`connect`](Self::connect).
    ///
    /// MariaDB and MySQL block an address after 100 connections that end before the login, which
    /// would lock out all clients on this host. MariaDB exempts loopback.
    pub(super) async fn reconnect(
        &self,
        verified: Verified,
        dialer: &Dialer,
    ) -> Result<Connected, Failure> {
        if let Some(loopback) = self.loopback_for(&verified)
            && let Ok(Ok(stream)) = timeout(LOOPBACK_TIMEOUT, TcpStream::connect(loopback)).await
        {
            return Ok(Connected { stream, verified });
        }
        self.connect(dialer).await
    }

    /// Returns the loopback address that can stand in for the verified addresses.
    fn loopback_for(&self, verified: &Verified) -> Option<SocketAddr> {
        let instance = self.instance();
        if instance.service.address().is_some() || verified.tested != instance.ips() {
            return None;
        }
        let ip: IpAddr = match verified.address.or(verified.tested.first().copied())? {
            ip if ip.is_loopback() => ip,
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        };
        Some(SocketAddr::new(ip, self.service.port()))
    }

    /// Connects to each published address, and returns the first connection.
    pub(super) async fn connect(&self, dialer: &Dialer) -> Result<Connected, Failure> {
        let instance = self.instance();
        let mut servers: Vec<String> = instance.addrs().map(|addr| addr.to_string()).collect();
        if servers.is_empty() {
            servers.extend(instance.authority());
        }
        let mut first = None;
        let mut failure = None;
        for server in servers {
            match dialer.connect(&server).await {
                Ok(stream) => _ = first.get_or_insert(stream),
                Err(error) if is_resource_exhaustion(&error) && first.is_none() => {
                    return Err(error.into());
                }
                Err(error) => {
                    let message = format!("{server}: {}", io_message(&error));
                    failure.get_or_insert(io::Error::new(error.kind(), message));
                }
            }
        }
        match (first, failure) {
            (Some(stream), None) => Ok(Connected::new(stream, &instance, None)),
            (Some(stream), Some(_)) => {
                let family = match stream.local_addr()? {
                    SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                    SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
                };
                Ok(Connected::new(stream, &instance, Some(family)))
            }
            (None, Some(failure)) => self.try_loopback(&instance, failure, dialer).await,
            (None, None) if self.service.port() == 0 => Err("the service has no port".into()),
            (None, None) => Err("this node has no address of the service's IP family".into()),
        }
    }

    /// Tries the loopback address after all published addresses have failed. A service that listens
    /// only on loopback fails the check, unless all of the node's published addresses are loopback
    /// addresses too.
    async fn try_loopback(
        &self,
        instance: &Instance,
        failure: io::Error,
        dialer: &Dialer,
    ) -> Result<Connected, Failure> {
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, self.service.port()));
        if self.service.address().is_some() {
            return Err(failure.into());
        }
        let stream = dialer.connect(&loopback.to_string()).await.map_err(|_| failure)?;
        if instance.ips().iter().all(IpAddr::is_loopback) {
            return Ok(Connected::new(stream, instance, Some(loopback.ip())));
        }
        let hint = "which other hosts cannot reach: listen on 0.0.0.0";
        Err(format!("listens on {loopback} only, {hint}").into())
    }

    fn instance(&self) -> Instance {
        let member = self.cluster.snapshot().local().clone();
        let mut service = self.service.clone();
        let published = member.services().find(|one| one.id() == service.id());
        if let Some(published) = published
            && let Some(advertised) = translated_address(&member)
            && published.address() == Some(&advertised.to_string())
        {
            // Check the advertised address because the `location` module found the service there.
            service = service.with_address(&advertised.to_string());
        }
        Instance::new(member, service)
    }
}

/// Returns the check's target port, or `None` if the check does not connect to loopback.
fn loopback_port(check: &CheckTarget) -> Option<u16> {
    let server = match check {
        CheckTarget::Http(uri) => http::server(uri),
        CheckTarget::Tcp(server) | CheckTarget::Grpc { server, .. } => server.clone(),
        CheckTarget::Port | CheckTarget::Command(_) => return None,
    };
    let (host, port) = server.rsplit_once(':')?;
    let is_loopback = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => ip.is_loopback(),
        Err(_) => host == "localhost",
    };
    if is_loopback { port.parse().ok() } else { None }
}
