//! The state that the processes of one run share with each other and with the run's loop.

pub(crate) mod leases; // who leads, and who owns keys
pub(crate) mod recovery; // by when the service must work again
pub(crate) mod tcp; // the kernels' side of TCP
pub(crate) mod timeline; // what has happened, and the excerpt that a report shows

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use self::leases::Leases;
use self::recovery::Recovery;
use self::tcp::Tcp;
use self::timeline::{Breakdown, Line, Source, Timeline};
use crate::error::Cause;
use crate::fault::Fault;
use crate::memory::hosts::HostId;
use crate::memory::state::SharedState;

/// How long a process runs before the next one gets its turn. TCP segments arrive between ticks.
pub(crate) const TICK: Duration = Duration::from_millis(5);

/// A run has only one thread. The locks exist because the user's tasks must be `Send`, and are
/// separate so that a panic can be recorded while any other lock is held.
pub(crate) struct World {
    pub(crate) rng_seed: u64,
    /// Indexed by [`HostId`].
    pub(crate) hosts: Vec<HostSpec>,
    pub(crate) network: SharedState,
    /// The start of the current tick.
    pub(crate) now: Mutex<Duration>,
    pub(crate) tcp: Mutex<Tcp>,
    pub(crate) leases: Mutex<Leases>,
    pub(crate) recovery: Mutex<Recovery>,
    pub(crate) checks: Mutex<Checks>,
    /// The faults that processes have injected in this tick.
    pub(crate) injected: Mutex<Vec<Fault>>,
    pub(crate) timeline: Mutex<Timeline>,
}

#[derive(Clone, Debug)]
pub(crate) struct HostSpec {
    pub(crate) name: String,
    /// The name of the service, or that of the host if it is no instance.
    pub(crate) service: String,
    /// The number of the instance within its service.
    pub(crate) index: usize,
    pub(crate) role: Role,
    /// Whether the user has given the host its address.
    pub(crate) has_fixed_address: bool,
}

impl HostSpec {
    pub(crate) fn instance(service: &str, index: usize) -> Self {
        Self { name: format!("{service}-{index}"), index, ..Self::single(service, Role::Service) }
    }

    pub(crate) fn single(name: &str, role: Role) -> Self {
        let name = name.to_owned();
        Self { service: name.clone(), name, index: 0, role, has_fixed_address: false }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Service,
    Dependency,
    Client,
}

/// What the calls to `Process::check` have achieved.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Checks {
    pub(crate) first_pass: Option<Duration>,
    pub(crate) started: usize,
    pub(crate) completed: usize,
}

impl World {
    pub(crate) fn new(
        rng_seed: u64,
        hosts: Vec<HostSpec>,
        network: SharedState,
        recovery: Recovery,
    ) -> Self {
        Self {
            rng_seed,
            hosts,
            network,
            now: Mutex::default(),
            tcp: Mutex::default(),
            leases: Mutex::default(),
            recovery: Mutex::new(recovery),
            checks: Mutex::default(),
            injected: Mutex::default(),
            timeline: Mutex::default(),
        }
    }

    pub(crate) fn now(&self) -> Duration {
        *lock(&self.now)
    }

    pub(crate) fn name(&self, host: HostId) -> &str {
        &self.hosts[host.0].name
    }

    pub(crate) fn role(&self, host: HostId) -> Role {
        self.hosts[host.0].role
    }

    pub(crate) fn names(&self) -> Vec<&str> {
        self.hosts.iter().map(|host| host.name.as_str()).collect()
    }

    pub(crate) fn id(&self, name: &str) -> HostId {
        let index = self.hosts.iter().position(|host| host.name == name);
        HostId(index.expect("faults are validated"))
    }

    pub(crate) fn log(&self, host: HostId, source: Source, text: impl Into<String>) {
        let line =
            Line { at: self.now(), host: self.name(host).to_owned(), source, text: text.into() };
        lock(&self.timeline).push(line);
    }

    /// Fails the run, unless it has failed already.
    pub(crate) fn fail(&self, host: HostId, cause: Cause) {
        self.log(host, Source::Status, cause.to_string());
        let breakdown = Breakdown { at: self.now(), host: self.name(host).to_owned(), cause };
        lock(&self.timeline).breakdown.get_or_insert(breakdown);
    }

    pub(crate) fn has_failed(&self) -> bool {
        lock(&self.timeline).breakdown.is_some()
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
