//! Queries all seed sources of a node, and remembers what each has last returned.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use chisme_proto::{Contact, ContactReport, IpNet, MAX_SEEDS, is_allowed};
use tokio::task::JoinSet;

use super::SeedError;
use super::lookup::{LOOKUP_TIMEOUT, interleave};
use super::sources::SeedSource;

/// The result of a source's last lookup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SeedOutcome {
    /// The first lookup has not finished yet.
    #[default]
    NotAsked,
    /// The lookup succeeded. Holds the number of contacts found.
    Found(usize),
    /// The lookup failed. Contacts from earlier lookups stay in use.
    Failed(SeedError),
}

/// The status of one source.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SeedStatus {
    /// The source's name.
    pub source: String,
    /// The fully qualified DNS name that resolved, or else all names that were tried.
    pub full_names: Vec<String>,
    /// The result of the last lookup.
    pub last: SeedOutcome,
    /// When the last lookup finished.
    pub at: Option<SystemTime>,
    /// The contacts in use, from the last successful lookup.
    pub contacts: Vec<SocketAddr>,
    /// What the node has found at each of these addresses. A seed that is not resolved has none.
    pub findings: Vec<ContactReport>,
    /// When another node last answered at one of these addresses. The current time, if a member has
    /// one of them.
    pub answered: Option<SystemTime>,
}

/// All seed sources of a node.
pub struct Seeds {
    sources: Vec<Arc<dyn SeedSource>>,
    /// The networks in which seed addresses are allowed. If empty, any address is allowed.
    allowed: Vec<IpNet>,
    states: Mutex<Vec<SourceState>>,
}

#[derive(Clone, Debug, Default)]
struct SourceState {
    full_names: Vec<String>,
    last: SeedOutcome,
    at: Option<SystemTime>,
    last_good: Vec<Contact>,
    answered: Option<SystemTime>,
}

impl std::fmt::Debug for Seeds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.sources.iter().map(|source| source.name())).finish()
    }
}

impl Seeds {
    /// Combines several sources.
    pub fn new(sources: Vec<Box<dyn SeedSource>>) -> Self {
        let sources: Vec<Arc<dyn SeedSource>> = sources.into_iter().map(Arc::from).collect();
        let states = Mutex::new(vec![SourceState::default(); sources.len()]);
        Self { sources, allowed: Vec::new(), states }
    }

    /// Restricts contacts to these networks.
    pub(crate) fn allowing(mut self, networks: &[IpNet]) -> Self {
        self.allowed = networks.to_vec();
        self
    }

    /// Queries all sources in parallel and returns their contacts. A source that fails contributes
    /// the contacts from its last successful lookup. `clock` returns the wall-clock time.
    pub async fn resolve_all(&self, clock: impl Fn() -> SystemTime) -> Vec<Contact> {
        let mut lookups = JoinSet::new();
        let mut tasks = Vec::new();
        for source in &self.sources {
            let source = Arc::clone(source);
            let task = lookups.spawn(async move {
                let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, source.contacts());
                lookup.await.unwrap_or(Err(SeedError::Timeout))
            });
            tasks.push(task.id());
        }
        while let Some(done) = lookups.join_next_with_id().await {
            let (task, result) = match done {
                Ok(done) => done,
                Err(panicked) => (panicked.id(), Err(SeedError::Other(panicked.to_string()))),
            };
            if let Some(n) = tasks.iter().position(|&id| id == task) {
                self.record_result(n, result, clock());
            }
        }
        self.known()
    }

    /// Returns whether every source's last lookup got a definite answer, even a negative one.
    pub(crate) fn have_all_answered(&self) -> bool {
        let states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        states.iter().all(|state| match &state.last {
            SeedOutcome::Found(_) => true,
            SeedOutcome::Failed(error) => error.is_conclusive(),
            SeedOutcome::NotAsked => false,
        })
    }

    /// Returns whether every source's last lookup found at least one contact.
    pub(crate) fn have_all_found(&self) -> bool {
        let states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        states.iter().all(|state| matches!(state.last, SeedOutcome::Found(1..)))
    }

    /// Returns the last known good contacts from all sources.
    fn known(&self) -> Vec<Contact> {
        let states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        interleave(states.iter().map(|state| &*state.last_good).collect())
    }

    fn record_result(&self, n: usize, result: Result<Vec<Contact>, SeedError>, now: SystemTime) {
        let source = self.sources[n].name();
        let full_names = self.sources[n].full_names();
        let (result, partial_failure) = match result {
            Err(SeedError::Partial { contacts, cause }) => (Ok(contacts), Some(*cause)),
            result => (result, None),
        };
        let result = result.and_then(|contacts| self.restrict(contacts));
        let mut states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        let state = &mut states[n];
        let is_partial = partial_failure.is_some();
        let last = match &result {
            Ok(contacts) => {
                partial_failure.map_or(SeedOutcome::Found(contacts.len()), SeedOutcome::Failed)
            }
            Err(error) => SeedOutcome::Failed(error.clone()),
        };
        if state.last != last {
            log_change(&source, &full_names, &last);
        }
        state.full_names = full_names;
        state.last = last;
        state.at = Some(now);
        let Ok(mut contacts) = result else { return };
        contacts.truncate(MAX_SEEDS);
        if is_partial {
            // Any of the earlier contacts may belong to an entry that failed, so keep them all.
            state.last_good.retain(|earlier| !contacts.contains(earlier));
            contacts.append(&mut state.last_good);
            contacts.truncate(MAX_SEEDS);
        }
        if !contacts.is_empty() {
            state.last_good = contacts;
        }
    }

    fn restrict(&self, mut contacts: Vec<Contact>) -> Result<Vec<Contact>, SeedError> {
        let first = contacts.first().map(|contact| contact.addr);
        contacts.retain(|contact| is_allowed(contact.addr.ip(), &self.allowed));
        match first {
            Some(addr) if contacts.is_empty() => Err(SeedError::NotAllowed(addr)),
            _ => Ok(contacts),
        }
    }

    /// Marks a source as having answered at `now` if `is_there` returns `true` for any of its
    /// contacts.
    pub(crate) fn mark_answering(&self, now: SystemTime, is_there: impl Fn(SocketAddr) -> bool) {
        let mut states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        for state in states.iter_mut() {
            if state.last_good.iter().any(|contact| is_there(contact.addr)) {
                state.answered = Some(now);
            }
        }
    }

    /// Returns the status of each source, with its share of the node's `findings`.
    pub(crate) fn status_with(&self, findings: &[ContactReport]) -> Vec<SeedStatus> {
        let mut all = self.status();
        for source in &mut all {
            for addr in &source.contacts {
                source.findings.extend(findings.iter().find(|one| one.addr == *addr).cloned());
            }
        }
        all
    }

    /// Returns the status of each source.
    pub fn status(&self) -> Vec<SeedStatus> {
        let states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = Vec::new();
        for (source, state) in self.sources.iter().zip(states.iter()) {
            all.push(SeedStatus {
                source: source.name(),
                full_names: state.full_names.clone(),
                last: state.last.clone(),
                at: state.at,
                contacts: state.last_good.iter().map(|contact| contact.addr).collect(),
                findings: Vec::new(),
                answered: state.answered,
            });
        }
        all
    }
}

/// Logs a lookup result. Called only when the result changes, because lookups may run every second.
fn log_change(source: &str, full_names: &[String], outcome: &SeedOutcome) {
    match outcome {
        SeedOutcome::NotAsked => {}
        SeedOutcome::Found(n) => {
            tracing::info!(target: "chisme::seed", source, ?full_names, contacts = n, "seeds found");
        }
        SeedOutcome::Failed(error @ SeedError::Command { output, .. }) => tracing::warn!(
            target: "chisme::seed", source, %error,
            "seed {source}: {error}: {output}; retrying, and keeping any known addresses"
        ),
        SeedOutcome::Failed(error) => tracing::warn!(
            target: "chisme::seed", source, ?full_names, %error,
            "seed {source}: {error}; retrying, and keeping any known addresses"
        ),
    }
}
