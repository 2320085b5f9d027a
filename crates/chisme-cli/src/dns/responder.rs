//! Answers a DNS message from the catalog of the agent.

use std::sync::Arc;
use std::time::Duration;

use chisme::Snapshot;
use hickory_proto::op::ResponseCode;
use parking_lot::Mutex;

use super::directory::Directory;
use super::query::{self, Transport};
use super::response;
use super::zone::{self, Answer, Zone};
use crate::agent::catalog::{Listing, lacks_records};
use crate::agent::refusals::{Reason, Refusals};
use crate::config::dns_domain::Domain;
use crate::listener::source::Source;

/// Answers queries.
pub(super) struct Responder {
    zone: Zone,
    refusals: Arc<Refusals>,
    /// Returns what the agent knows now. None while it is joining.
    view: Box<dyn Fn() -> Option<Listing> + Send + Sync>,
    /// The directory of the last query. It is built again if the view has changed since.
    directory: Mutex<Option<Arc<Directory>>>,
}

impl Responder {
    /// Returns a responder for the services and members of `view`. Clients may keep answers for the time `ttl`.
    pub(super) fn new(
        domain: &Domain,
        cluster: &str,
        ttl: Duration,
        refusals: Arc<Refusals>,
        view: impl Fn() -> Option<Listing> + Send + Sync + 'static,
    ) -> Self {
        let zone = Zone::new(domain, cluster, ttl);
        Self { zone, refusals, view: Box::new(view), directory: Mutex::default() }
    }

    /// Returns the answer to a message, or none if it deserves none.
    pub(super) fn answer(
        &self,
        message: &[u8],
        transport: Transport,
        client: Source,
    ) -> Option<Vec<u8>> {
        let query = match query::read(message) {
            Ok(query) => query,
            Err(refusal) => return refusal,
        };
        if zone::before(&query.name, &self.zone.domain).is_none() {
            self.record_foreign_domain(&query.name, client);
        }
        let limit = query.limit(transport);
        let listing = (self.view)();
        let is_complete = listing.as_ref().is_some_and(|listing| listing.is_complete);
        let snapshot = listing.map(|listing| listing.snapshot);
        let directory = snapshot.clone().map(|snapshot| self.directory(snapshot));
        let mut answer = self.zone.answer(directory.as_deref(), &query, limit);
        if !is_complete && answer.zone_at.is_some() && answer.records.is_empty() {
            answer = Answer::unknown();
        }
        if answer.code == ResponseCode::NXDomain && snapshot.as_deref().is_some_and(lacks_records) {
            answer = Answer::unknown();
        }
        Some(response::write(&query, &answer, &self.zone, transport))
    }

    /// Records at most the domain of the name. The status is open to all readers, and a host may
    /// send all its queries here.
    fn record_foreign_domain(&self, name: &str, client: Source) {
        let (domain, advice) = match discovery_domain(name) {
            Some(domain) => (domain, format!("unless it is started with --dns-domain {domain}")),
            None => {
                ("another domain", "and is no recursive resolver (see --dns-domain)".to_owned())
            }
        };
        let why = format!("the agent only answers for {}, {advice}", self.zone.domain);
        self.refusals.add(
            Reason::ForeignDomain,
            client,
            &format!("a DNS query for {domain}"),
            &why,
        );
    }

    fn directory(&self, snapshot: Arc<Snapshot>) -> Arc<Directory> {
        let mut last = self.directory.lock();
        if let Some(directory) = &*last
            && directory.is_of(&snapshot)
        {
            return Arc::clone(directory);
        }
        let directory = Arc::new(Directory::new(snapshot, last.as_deref()));
        *last = Some(Arc::clone(&directory));
        directory
    }
}

/// Returns the domain that a client expects, such as `consul` for `web.service.dc1.consul`. None if
/// the name is not that of a service or a node.
fn discovery_domain(name: &str) -> Option<&str> {
    if zone::before(name, "consul").is_some() {
        return Some("consul");
    }
    let (_, domain) = name.rsplit_once(".service.").or(name.rsplit_once(".node."))?;
    Some(domain)
}
