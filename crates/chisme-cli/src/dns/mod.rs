//! Answers questions by DNS from what the agent knows, under the names of Consul. So programs that know nothing of chisme
//! find services and members.
//!
//! `names` says what a service or a member is called in DNS, and `directory` finds them by these names. `answer` decides what
//! the answer to a question is. `wire` reads questions and writes answers, and `server` has the sockets.
//! `rate_limit` protects the victims of forged queries. `fixed` has the records of the demo.

mod directory;
pub(crate) mod fuzzing;
mod names;
mod rate_limit;
mod response;
mod server;
pub(crate) mod static_zone;
#[cfg(test)]
mod tests;
mod zone;

use std::sync::Arc;
use std::time::Duration;

use chisme::Snapshot;
use parking_lot::Mutex;

use self::directory::Directory;
pub(crate) use self::names::{Domain, notes};
use self::response::Transport;
pub(crate) use self::server::Server;
use self::zone::Zone;

/// Answers questions.
struct Responder {
    zone: Zone,
    /// Returns what the agent knows now.
    view: Box<dyn Fn() -> Arc<Snapshot> + Send + Sync>,
    /// The directory of the last question. It is built again if the view has changed since.
    directory: Mutex<Option<Arc<Directory>>>,
}

impl Responder {
    /// Returns a responder for the services and members of `view`. Clients may keep answers for the time `ttl`.
    fn new(
        domain: &Domain,
        cluster: &str,
        ttl: Duration,
        view: impl Fn() -> Arc<Snapshot> + Send + Sync + 'static,
    ) -> Self {
        let zone = Zone::new(domain, cluster, ttl);
        Self { zone, view: Box::new(view), directory: Mutex::default() }
    }

    /// Returns the answer to a message, or none if it deserves none.
    fn answer(&self, message: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let question = match response::read(message) {
            Ok(question) => question,
            Err(refusal) => return refusal,
        };
        let limit = question.limit(transport);
        let answer = self.zone.answer(&self.directory(), &question, limit);
        Some(response::write(&question, &answer, &self.zone, transport))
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
