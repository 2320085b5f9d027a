//! The state that the processes of one run share with each other and with the run's loop.

use std::sync::Mutex;
use std::time::Duration;

use super::error::Cause;
use super::fault::Fault;
use super::leases::Leases;
use super::lock;
use super::recovery::Recovery;
use super::tcp::Tcp;
use super::timeline::{Breakdown, Line, Source, Timeline};
use crate::testing::memory::hosts::HostId;
use crate::testing::memory::state::SharedState;

/// A run has only one thread. The locks exist because the user's tasks must be `Send`, and are
/// separate so that a panic can be recorded while any other lock is held.
pub(super) struct World {
    pub(super) rng_seed: u64,
    /// Indexed by [`HostId`].
    pub(super) hosts: Vec<HostSpec>,
    pub(super) network: SharedState,
    /// The start of the current tick.
    pub(super) now: Mutex<Duration>,
    pub(super) tcp: Mutex<Tcp>,
    pub(super) leases: Mutex<Leases>,
    pub(super) recovery: Mutex<Recovery>,
    pub(super) checks: Mutex<Checks>,
    /// The faults that processes have injected in this tick.
    pub(super) injected: Mutex<Vec<Fault>>,
    pub(super) timeline: Mutex<Timeline>,
}

#[derive(Clone, Debug)]
pub(super) struct HostSpec {
    pub(super) name: String,
    /// The number of the instance within its service.
    pub(super) index: usize,
    pub(super) role: Role,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Service,
    Dependency,
    Client,
}

/// What the calls to `Process::check` have achieved.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Checks {
    pub(super) first_pass: Option<Duration>,
    pub(super) started: usize,
    pub(super) completed: usize,
}

impl World {
    pub(super) fn new(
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

    pub(super) fn now(&self) -> Duration {
        *lock(&self.now)
    }

    pub(super) fn name(&self, host: HostId) -> &str {
        &self.hosts[host.0].name
    }

    pub(super) fn role(&self, host: HostId) -> Role {
        self.hosts[host.0].role
    }

    pub(super) fn names(&self) -> Vec<&str> {
        self.hosts.iter().map(|host| host.name.as_str()).collect()
    }

    pub(super) fn id(&self, name: &str) -> HostId {
        let index = self.hosts.iter().position(|host| host.name == name);
        HostId(index.expect("faults are validated"))
    }

    pub(super) fn log(&self, host: HostId, source: Source, text: impl Into<String>) {
        let line =
            Line { at: self.now(), host: self.name(host).to_owned(), source, text: text.into() };
        lock(&self.timeline).push(line);
    }

    /// Fails the run, unless it has failed already.
    pub(super) fn fail(&self, host: HostId, cause: Cause) {
        self.log(host, Source::Status, cause.to_string());
        let breakdown = Breakdown { at: self.now(), host: self.name(host).to_owned(), cause };
        lock(&self.timeline).breakdown.get_or_insert(breakdown);
    }

    pub(super) fn has_failed(&self) -> bool {
        lock(&self.timeline).breakdown.is_some()
    }
}
