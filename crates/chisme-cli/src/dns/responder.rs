//! Answers a DNS message from the catalog of the agent.

use std::sync::Arc;
use std::time::Duration;

use chisme::Snapshot;
use parking_lot::Mutex;

use super::directory::Directory;
use super::query::{self, Transport};
use super::response;
use super::zone::{Answer, Zone};
use crate::agent::catalog::Listing;
use crate::config::dns_domain::Domain;

/// Answers queries.
pub(super) struct Responder {
    zone: Zone,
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
        view: impl Fn() -> Option<Listing> + Send + Sync + 'static,
    ) -> Self {
        let zone = Zone::new(domain, cluster, ttl);
        Self { zone, view: Box::new(view), directory: Mutex::default() }
    }

    /// Returns the answer to a message, or none if it deserves none.
    pub(super) fn answer(&self, message: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let query = match query::read(message) {
            Ok(query) => query,
            Err(refusal) => return refusal,
        };
        let limit = query.limit(transport);
        let listing = (self.view)();
        let is_complete = listing.as_ref().is_some_and(|listing| listing.is_complete);
        let directory = listing.map(|listing| self.directory(listing.snapshot));
        let mut answer = self.zone.answer(directory.as_deref(), &query, limit);
        if !is_complete && answer.zone_at.is_some() && answer.records.is_empty() {
            answer = Answer::unknown();
        }
        Some(response::write(&query, &answer, &self.zone, transport))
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
