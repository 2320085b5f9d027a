//! Finds the addresses of host names, and the targets of SRV names.

use std::future::Future;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use hickory_resolver::proto::rr::{RData, RecordType};

use super::lookup::{LOOKUP_TIMEOUT, Target};
use super::name_servers::more_severe;
use super::system_files::SystemFiles;
use super::{ResolverSettings, SeedError};

/// How long the look-up of one address family may continue after the other has returned addresses.
/// An unanswered AAAA query must not delay a good A record.
const OTHER_FAMILY_GRACE: Duration = Duration::from_millis(300);

/// How long DNS may add addresses to those of the hosts file.
const HOSTS_FILE_GRACE: Duration = Duration::from_secs(1);

/// The maximum number of targets of one SRV name that are resolved.
const MAX_TARGETS: usize = 128;

/// The name servers and the hosts file.
pub(super) struct Lookup {
    settings: ResolverSettings,
    system: SystemFiles,
}

impl std::fmt::Debug for Lookup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.settings.fmt(f)
    }
}

impl Lookup {
    /// Reads and sends nothing yet.
    pub(super) fn new(settings: ResolverSettings) -> Self {
        Self { system: SystemFiles::new(&settings.nameservers), settings }
    }

    /// Returns the targets, sorted by priority and then by descending weight. RFC 2782 asks for a
    /// random choice by weight, but a node dials all targets.
    pub(super) async fn targets(&self, name: &str) -> Result<Vec<Target>, SeedError> {
        let mut records = Vec::new();
        for data in self.query(name, RecordType::SRV).await? {
            // The root as target says that there is no such service.
            if let RData::SRV(srv) = data
                && !srv.target.is_root()
            {
                records.push(srv);
            }
        }
        if records.is_empty() {
            return Err(SeedError::NoData);
        }
        records.sort_by_key(|srv| (srv.priority, u16::MAX - srv.weight));
        records.truncate(MAX_TARGETS);
        let mut targets = Vec::new();
        for srv in records {
            targets.push(Target { host: srv.target.to_utf8(), port: srv.port });
        }
        Ok(targets)
    }

    /// Returns all addresses of a host: from the hosts file, else from DNS.
    pub(super) async fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, SeedError> {
        let mut listed = self.system.hosts_file(host);
        if listed.is_empty() {
            return self.query_addresses(host).await;
        }
        if !listed.iter().all(is_own) {
            return Ok(listed);
        }
        // If several containers have the name of their service as host name, the hosts file of each
        // lists only itself. DNS knows all of them.
        if let Ok(Ok(found)) =
            tokio::time::timeout(HOSTS_FILE_GRACE, self.query_addresses(host)).await
        {
            listed.extend(found);
            listed.sort_unstable();
            listed.dedup();
        }
        Ok(listed)
    }

    /// Returns the addresses of a host in DNS.
    async fn query_addresses(&self, host: &str) -> Result<Vec<IpAddr>, SeedError> {
        both(self.family(host, RecordType::A), self.family(host, RecordType::AAAA)).await
    }

    async fn family(&self, host: &str, records: RecordType) -> Result<Vec<IpAddr>, SeedError> {
        let found = self.query(host, records).await?;
        Ok(found.iter().filter_map(RData::ip_addr).collect())
    }

    async fn query(&self, name: &str, records: RecordType) -> Result<Vec<RData>, SeedError> {
        self.system.name_servers()?.query(name, records).await
    }
}

/// Returns whether an address belongs to this host.
fn is_own(ip: &IpAddr) -> bool {
    UdpSocket::bind((*ip, 0)).is_ok()
}

/// Returns the addresses of both families. If both look-ups failed, returns the more serious error.
async fn both(
    a: impl Future<Output = Result<Vec<IpAddr>, SeedError>>,
    aaaa: impl Future<Output = Result<Vec<IpAddr>, SeedError>>,
) -> Result<Vec<IpAddr>, SeedError> {
    let mut a = std::pin::pin!(a);
    let mut aaaa = std::pin::pin!(aaaa);
    let (first, second) = tokio::select! {
        v4 = &mut a => {
            let grace = if v4.is_ok() { OTHER_FAMILY_GRACE } else { LOOKUP_TIMEOUT };
            (v4, tokio::time::timeout(grace, aaaa).await)
        }
        v6 = &mut aaaa => {
            let grace = if v6.is_ok() { OTHER_FAMILY_GRACE } else { LOOKUP_TIMEOUT };
            (v6, tokio::time::timeout(grace, a).await)
        }
    };
    match (first, second.unwrap_or(Err(SeedError::Timeout))) {
        (Ok(mut first), Ok(second)) => {
            first.extend(second);
            first.sort_unstable();
            first.dedup();
            Ok(first)
        }
        (Ok(ips), Err(_)) | (Err(_), Ok(ips)) => Ok(ips),
        (Err(one), Err(other)) => Err(more_severe(one, other)),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_family_delays_the_other_by_300_ms() {
        let found = Ok(vec![IpAddr::from([10, 0, 0, 1])]);
        let start = Instant::now();
        assert_eq!(both(ready(found.clone()), pending()).await, found);
        assert_eq!(start.elapsed(), Duration::from_millis(300));
        assert_eq!(both(pending(), ready(found.clone())).await, found);
        assert_eq!(start.elapsed(), Duration::from_millis(600));
    }
}
