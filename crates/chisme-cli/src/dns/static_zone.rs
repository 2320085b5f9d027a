//! A DNS zone with static records, for the demo. An agent serves its catalog instead.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use parking_lot::Mutex;

use super::query::{self, Transport};
use super::response;
use super::server::Sockets;
use super::zone::{Answer, Record, Target, Zone, strip_domain};
use crate::config::dns_domain::Domain;

/// How long a resolver may cache a record.
const TTL: Duration = Duration::from_secs(5);

/// A single-zone DNS server on an ephemeral loopback port. Its records can be replaced at runtime.
pub(crate) struct StaticZone {
    /// The address of the server, for both UDP and TCP.
    pub(crate) addr: SocketAddr,
    entries: Arc<Mutex<Vec<Entry>>>,
}

/// A record and its domain name.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    name: String,
    record: Record,
}

impl StaticZone {
    /// Starts a server for an empty zone.
    pub(crate) async fn start(domain: &str) -> anyhow::Result<Self> {
        let domain = Domain::parse(domain).context("the zone needs a valid name")?;
        let zone = Zone::new(&domain, "", TTL);
        let sockets = Sockets::bind((Ipv4Addr::LOCALHOST, 0).into())
            .await
            .context("cannot bind a port for the DNS server")?;
        let addr = sockets.local_addr()?;
        let entries: Arc<Mutex<Vec<Entry>>> = Arc::default();
        let published = Arc::clone(&entries);
        sockets.serve(move |message, transport, _| {
            let entries = published.lock();
            answer(&zone, &entries, message, transport).into()
        })?;
        Ok(Self { addr, entries })
    }

    /// Replaces all records.
    pub(crate) fn publish(&self, entries: &[Entry]) {
        *self.entries.lock() = entries.to_vec();
    }
}

/// Returns the response to a message, or `None` if the message should be dropped.
fn answer(zone: &Zone, entries: &[Entry], message: &[u8], transport: Transport) -> Option<Vec<u8>> {
    let query = match query::read(message) {
        Ok(query) => query,
        Err(refusal) => return refusal,
    };
    let mut answer = Answer { code: ResponseCode::Refused, records: Vec::new(), zone_at: None };
    if query.refusal().is_none() && strip_domain(&query.name, &zone.domain).is_some() {
        let mut is_known = query.name == zone.domain;
        for entry in entries.iter().filter(|entry| entry.name == query.name) {
            is_known = true;
            if entry.kind() == query.kind {
                answer.records.push(entry.record.clone());
            }
        }
        answer.code = if is_known { ResponseCode::NoError } else { ResponseCode::NXDomain };
        answer.zone_at = Some(query.name.len() - zone.domain.len());
    }
    Some(response::write(&query, &answer, zone, transport))
}

impl Entry {
    /// Returns an A or AAAA record.
    pub(crate) fn address(name: &str, ip: IpAddr) -> Self {
        Self { name: name.to_owned(), record: Record::Address(ip) }
    }

    /// Returns an SRV record: `target` offers the service `name` on `port`.
    pub(crate) fn service(name: &str, port: u16, target: &str) -> Self {
        let name_of_target = target.to_owned();
        let target =
            Target { priority: 0, weight: 0, port, name: name_of_target, addrs: Vec::new() };
        Self { name: name.to_owned(), record: Record::Srv(target) }
    }

    const fn kind(&self) -> RecordType {
        match &self.record {
            Record::Address(IpAddr::V4(_)) => RecordType::A,
            Record::Address(IpAddr::V6(_)) => RecordType::AAAA,
            Record::Srv(_) => RecordType::SRV,
            Record::Alias(..) => RecordType::CNAME,
            Record::Soa => RecordType::SOA,
        }
    }
}
