//! Checks that a service listens on its published address.
//!
//! Many programs listen on loopback only, or on IPv4 only. They pass a health check at 127.0.0.1, although clients cannot reach
//! them at the published address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use chisme::{Cluster, Instance, Service};
use chisme_terminal::system;

use super::probe::Outcome;
use super::tcp::{connect, is_resource_exhaustion};
use crate::api::health_check::Check;

/// The port of a service, at the addresses that this node publishes for it.
pub(crate) struct PublishedPort {
    cluster: Cluster,
    service: Service,
    /// The last result, and the addresses for which it holds.
    verified: Option<(Vec<IpAddr>, Outcome)>,
}

impl PublishedPort {
    pub(crate) const fn new(cluster: Cluster, service: Service) -> Self {
        Self { cluster, service, verified: None }
    }

    /// Follows up on the result of a check. If that has reached the service's own port on loopback, it says nothing of the
    /// published addresses. They are tried once for as long as the check passes, to keep the log of the service short.
    pub(super) async fn confirm(
        &mut self,
        check: &Check,
        result: Result<Outcome, String>,
    ) -> Result<Outcome, String> {
        if !matches!(result, Ok(Outcome::Works(_))) {
            self.verified = None;
            return result;
        }
        if self.has_own_address() || loopback_port(check) != Some(self.service.port) {
            return result;
        }
        let ips = self.instance().ips();
        if let Some((known, outcome)) = &self.verified
            && *known == ips
        {
            return Ok(*outcome);
        }
        let outcome = self.connect().await?;
        self.verified = Some((ips, outcome)).filter(|_| outcome != Outcome::Unknown);
        Ok(outcome)
    }

    /// Connects to each published address. If only one family answers, the outcome restricts the service to it.
    pub(super) async fn connect(&self) -> Result<Outcome, String> {
        let instance = self.instance();
        let mut servers: Vec<String> = instance.addrs().map(|addr| addr.to_string()).collect();
        if servers.is_empty() {
            servers.extend(instance.authority());
        }
        let mut open = Vec::new();
        let mut failure = None;
        for server in servers {
            match connect(server.clone()).await {
                Ok(stream) => open.extend(stream.peer_addr()),
                Err(error) if is_resource_exhaustion(&error) && open.is_empty() => {
                    return Ok(Outcome::Unknown);
                }
                Err(error) => _ = failure.get_or_insert(format!("{server}: {}", system(&error))),
            }
        }
        match (open.first(), failure) {
            (Some(_), None) => Ok(Outcome::Works(None)),
            (Some(SocketAddr::V4(_)), Some(_)) => {
                Ok(Outcome::Works(Some(Ipv4Addr::UNSPECIFIED.into())))
            }
            (Some(SocketAddr::V6(_)), Some(_)) => {
                Ok(Outcome::Works(Some(Ipv6Addr::UNSPECIFIED.into())))
            }
            (None, Some(failure)) => self.try_loopback(&instance, failure).await,
            (None, None) => Err("the service has no port".to_owned()),
        }
    }

    /// No published address answers. Loopback serves only a node that is on loopback itself.
    async fn try_loopback(&self, instance: &Instance, failure: String) -> Result<Outcome, String> {
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, self.service.port));
        if self.has_own_address() || connect(loopback.to_string()).await.is_err() {
            return Err(failure);
        }
        if instance.ips().iter().all(IpAddr::is_loopback) {
            return Ok(Outcome::Works(Some(loopback.ip())));
        }
        Err(format!(
            "listens on {loopback} only, which other hosts cannot reach: listen on 0.0.0.0"
        ))
    }

    fn has_own_address(&self) -> bool {
        let address = &self.service.address;
        !address.is_empty() && !address.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }

    fn instance(&self) -> Instance {
        Instance { member: self.cluster.snapshot().local().clone(), service: self.service.clone() }
    }
}

/// Returns the port of a check that connects to loopback.
fn loopback_port(check: &Check) -> Option<u16> {
    let server = match check {
        Check::Http(uri) => {
            let default_port = if uri.scheme_str() == Some("https") { 443 } else { 80 };
            format!("{}:{}", uri.host()?, uri.port_u16().unwrap_or(default_port))
        }
        Check::Tcp(server) | Check::Grpc { server, .. } => server.clone(),
        Check::Port | Check::Command(_) => return None,
    };
    let (host, port) = server.rsplit_once(':')?;
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_loopback = host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback());
    if is_loopback { port.parse().ok() } else { None }
}
