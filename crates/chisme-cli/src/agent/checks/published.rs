//! Checks that a service listens on its published address.
//!
//! Many programs listen on loopback only, or on IPv4 only. They pass a health check at 127.0.0.1,
//! although clients cannot reach them at the published address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use chisme::internal::{InstanceExt, MemberExt};
use chisme::{Cluster, Instance, Service};
use chisme_terminal::io_message;

use super::http;
use super::location::translated_address;
use super::tcp::{Dialer, Failure, is_resource_exhaustion};
use crate::agent::desired::record::has_own_address;
use crate::api::health_check::CheckTarget;

/// Verifies that a service's port is open on the addresses that this node publishes.
pub(crate) struct PublishedPort {
    cluster: Cluster,
    service: Service,
    verified: Option<Verified>,
}

/// The cached result of successfully verifying the published addresses.
pub(super) struct Verified {
    tested: Vec<IpAddr>,
    address: Option<IpAddr>,
}

impl PublishedPort {
    pub(crate) const fn new(cluster: Cluster, service: Service) -> Self {
        Self { cluster, service, verified: None }
    }

    pub(super) const fn take_verified(&mut self) -> Option<Verified> {
        self.verified.take()
    }

    /// Verifies the published addresses after a loopback check of the service's port has passed.
    /// Returns the same result as [`connect`](Self::connect).
    ///
    /// The result is cached while the check keeps passing, so that the extra connections do not
    /// clutter the service's log.
    pub(super) async fn confirm(
        &mut self,
        check: &CheckTarget,
        earlier: Option<Verified>,
        dialer: &Dialer,
    ) -> Result<Option<IpAddr>, Failure> {
        if has_own_address(&self.service) || loopback_port(check) != Some(self.service.port()) {
            return Ok(None);
        }
        let tested = self.instance().ips();
        let address = match earlier {
            Some(earlier) if earlier.tested == tested => earlier.address,
            _ => self.connect(dialer).await?,
        };
        self.verified = Some(Verified { tested, address });
        Ok(address)
    }

    /// Connects to each published address. If only one address family works, returns `0.0.0.0` or
    /// `::`, which as a service address means "publish only this family".
    pub(super) async fn connect(&self, dialer: &Dialer) -> Result<Option<IpAddr>, Failure> {
        let instance = self.instance();
        let mut servers: Vec<String> = instance.addrs().map(|addr| addr.to_string()).collect();
        if servers.is_empty() {
            servers.extend(instance.authority());
        }
        let mut open = Vec::new();
        let mut failure = None;
        for server in servers {
            match dialer.connect(&server).await {
                Ok(stream) => open.extend(stream.peer_addr()),
                Err(error) if is_resource_exhaustion(&error) && open.is_empty() => {
                    return Err(error.into());
                }
                Err(error) => {
                    _ = failure.get_or_insert(format!("{server}: {}", io_message(&error)))
                }
            }
        }
        match (open.first(), failure) {
            (Some(_), None) => Ok(None),
            (Some(SocketAddr::V4(_)), Some(_)) => Ok(Some(Ipv4Addr::UNSPECIFIED.into())),
            (Some(SocketAddr::V6(_)), Some(_)) => Ok(Some(Ipv6Addr::UNSPECIFIED.into())),
            (None, Some(failure)) => self.try_loopback(&instance, failure, dialer).await,
            (None, None) => Err("the service has no port".into()),
        }
    }

    /// Tries the loopback address after all published addresses have failed. A service that listens
    /// only on loopback fails the check, unless all of the node's published addresses are loopback
    /// addresses too.
    async fn try_loopback(
        &self,
        instance: &Instance,
        failure: String,
        dialer: &Dialer,
    ) -> Result<Option<IpAddr>, Failure> {
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, self.service.port()));
        if has_own_address(&self.service) || dialer.connect(&loopback.to_string()).await.is_err() {
            return Err(failure.into());
        }
        if instance.ips().iter().all(IpAddr::is_loopback) {
            return Ok(Some(loopback.ip()));
        }
        let hint = "which other hosts cannot reach: listen on 0.0.0.0";
        Err(format!("listens on {loopback} only, {hint}").into())
    }

    fn instance(&self) -> Instance {
        let member = self.cluster.snapshot().local().clone();
        let mut service = self.service.clone();
        if let Some(published) = member.record().services.get(service.id())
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
