//! Answers a DNS message from the current snapshot of the node.

use std::sync::Arc;
use std::time::Duration;

use chisme::Snapshot;
use parking_lot::Mutex;

use super::directory::Directory;
use super::query::{self, Transport};
use super::response;
use super::zone::Zone;
use crate::config::dns_domain::Domain;

/// Answers queries.
pub(super) struct Responder {
    zone: Zone,
    /// Returns what the agent knows now.
    view: Box<dyn Fn() -> Arc<Snapshot> + Send + Sync>,
    /// The directory of the last query. It is built again if the view has changed since.
    directory: Mutex<Option<Arc<Directory>>>,
}

impl Responder {
    /// Returns a responder for the services and members of `view`. Clients may keep answers for the time `ttl`.
    pub(super) fn new(
        domain: &Domain,
        cluster: &str,
        ttl: Duration,
        view: impl Fn() -> Arc<Snapshot> + Send + Sync + 'static,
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
        let answer = self.zone.answer(&self.directory(), &query, limit);
        Some(response::write(&query, &answer, &self.zone, transport))
    }

    fn directory(&self) -> Arc<Directory> {
        let snapshot = (self.view)();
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
