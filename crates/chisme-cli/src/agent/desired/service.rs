//! One service of the node: who has registered it, with which status, lease and checks.
//!
//! Several programs may hold a lease on the same service and port, such as two versions during an
//! upgrade. Each has its own registration and checks. The newest registration that has started is
//! published, so a version that never becomes healthy neither hides nor removes the other version.

use std::collections::BTreeMap;
use std::time::Duration;

use chisme::{Service, ServiceStatus};
use serde::{Deserialize, Serialize};

use super::change::{MAX_LEASES, Refusal, StatusLifetime};
use super::check::{Check, CheckDefinition, CheckKind, CheckResult, Health};
use super::step::{Revision, RunTime, Step};
use crate::api::health_check::CheckPlan;
use crate::api::services::{Offer, as_offer};
use crate::api::{as_text, duration};

/// Checks by id.
pub(super) type Checks = BTreeMap<String, Check>;

/// Everything that the agent knows about one service id.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct LocalService {
    /// The definition in the configuration file when that was last applied. It stays after a
    /// deregistration, so that a reload does not bring the service back.
    pub(super) configured: Option<Offer>,
    /// Oldest first. There are several only if each has a lease, and none after a deregistration.
    pub(super) registrations: Vec<Registration>,
    /// The checks with an id, including maintenance mode. They outlast a new registration.
    pub(super) checks: Checks,
}

/// A service as the configuration file or one program has registered it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Registration {
    pub(super) source: Source,
    #[serde(with = "as_offer")]
    pub(super) definition: Service,
    /// The wanted status. It begins as the status of the definition.
    #[serde(with = "as_text")]
    pub(super) status: ServiceStatus,
    #[serde(skip)]
    status_until_restart: Option<ServiceStatus>,
    /// The probes that came with the definition.
    pub(super) checks: Vec<Check>,
    /// The revision in which the registration was made.
    #[serde(skip)]
    revision: Revision,
}

/// Where a registration comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Source {
    File,
    Request,
    /// A request that its owner must repeat within the `ttl`.
    Lease {
        owner: String,
        #[serde(with = "duration")]
        ttl: Duration,
        #[serde(skip)]
        renewed_at: RunTime,
    },
}

/// How a new probe of a running service counts until its first result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewProbes {
    /// A reload on all hosts at once must not take all instances out.
    Presumed,
    /// The service may have died while the agent was stopped.
    Starting,
}

impl LocalService {
    /// Returns the registration that is published. None if the service is not registered.
    pub(super) fn active(&self) -> Option<&Registration> {
        let started = self.registrations.iter().rfind(|registration| registration.has_started());
        started.or(self.registrations.last())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.configured.is_none() && self.registrations.is_empty() && self.checks.is_empty()
    }

    pub(super) fn all_checks(&self) -> impl Iterator<Item = &Check> {
        let probes = self.registrations.iter().flat_map(|registration| &registration.checks);
        probes.chain(self.checks.values())
    }

    pub(super) fn all_checks_mut(&mut self) -> impl Iterator<Item = &mut Check> {
        let probes = self.registrations.iter_mut().flat_map(|one| &mut one.checks);
        probes.chain(self.checks.values_mut())
    }

    /// Applies the definition of the configuration file, which differs from the last one.
    pub(super) fn configure(&mut self, id: &str, offer: Offer, new_probes: NewProbes, step: Step) {
        let mut new = Registration::new(Source::File, offer.service(id), offer.plans(), step);
        if let Some(old) = self.active() {
            new.inherit_results(old, new_probes, step);
            let status_before = match &self.configured {
                Some(configured) => configured.status,
                // The service moves into the file.
                None => old.definition.status,
            };
            // A drain stays, unless the file changes the status itself.
            if offer.status == status_before {
                new.status = old.status;
                new.status_until_restart = old.status_until_restart;
            }
        }
        self.registrations = vec![new];
        self.configured = Some(offer);
    }

    /// The configuration file no longer has the service. It stays if a client has taken it over.
    pub(super) fn unconfigure(&mut self) {
        self.configured = None;
        if self.active().is_none_or(|active| active.source == Source::File) {
            self.deregister();
        }
    }

    /// Replaces all registrations by one without a lease.
    pub(super) fn register(&mut self, mut new: Registration, step: Step) {
        if let Some(old) = self.active() {
            new.inherit_results(old, NewProbes::Presumed, step);
        }
        self.registrations = vec![new];
    }

    /// Adds a registration with a lease, or renews it. Returns the revision in which it was made.
    pub(super) fn lease(&mut self, mut new: Registration, step: Step) -> Result<Revision, Refusal> {
        let id = new.definition.id.clone();
        if let Some(active) = self.active() {
            if active.owner().is_none() {
                return Err(Refusal::Permanent(id));
            }
            // These are two instances, of which only one could be published.
            if place(&active.definition) != place(&new.definition) {
                return Err(Refusal::Held { id, port: active.definition.port });
            }
        }
        let own = self.registrations.iter_mut().find(|old| old.owner() == new.owner());
        if let Some(old) = own {
            if old.is_renewed_by(&new) {
                old.source = new.source;
            } else {
                new.inherit_results(old, NewProbes::Presumed, step);
                *old = new;
            }
            return Ok(old.revision);
        }
        if self.registrations.len() >= MAX_LEASES {
            return Err(Refusal::TooManyLeases(id));
        }
        self.registrations.push(new);
        Ok(step.revision)
    }

    /// Returns whether this program holds a lease, and no other program does.
    pub(super) fn has_only_owner(&self, owner: &str) -> bool {
        matches!(&self.registrations[..], [only] if only.owner() == Some(owner))
    }

    pub(super) fn set_status(&mut self, status: ServiceStatus, lifetime: StatusLifetime) {
        let is_checked = self.all_checks().any(Check::is_monitoring);
        for registration in &mut self.registrations {
            let is_monitored = is_checked || registration.owner().is_some();
            if lifetime == StatusLifetime::UntilRestart && is_monitored {
                registration.status_until_restart = Some(status);
            } else {
                registration.status_until_restart = None;
                registration.status = status;
            }
        }
    }

    /// Ends the lease of a program. Returns whether it had one.
    pub(super) fn release(&mut self, owner: &str) -> bool {
        let own = self.registrations.iter().position(|one| one.owner() == Some(owner));
        let Some(index) = own else { return false };
        self.registrations.remove(index);
        if self.registrations.is_empty() {
            self.deregister();
        }
        true
    }

    pub(super) fn deregister(&mut self) {
        self.registrations.clear();
        self.checks.clear();
    }

    /// Returns when [`expire`](Self::expire) has something to do.
    pub(super) fn next_deadline(&self) -> Option<RunTime> {
        let leases = self.registrations.iter().filter_map(Registration::lease_deadline);
        let ttls = self.checks.values().filter_map(Check::ttl_deadline);
        leases.chain(ttls).chain(self.deregistration_deadline()).min()
    }

    fn deregistration_deadline(&self) -> Option<RunTime> {
        self.checks.values().filter_map(Check::deregistration_deadline).min()
    }

    /// Ends the leases and TTLs that have expired, and the service if it has been critical too
    /// long.
    pub(super) fn expire(&mut self, id: &str, step: Step) {
        if self.deregistration_deadline().is_some_and(|deadline| deadline <= step.now) {
            tracing::warn!("the service {id} has been critical for too long: deregistering it");
            return self.deregister();
        }
        for check in self.checks.values_mut() {
            check.expire_ttl(step);
        }
        let had_registrations = !self.registrations.is_empty();
        self.registrations.retain(|one| one.lease_deadline().is_none_or(|end| end > step.now));
        if had_registrations && self.registrations.is_empty() {
            tracing::warn!("the lease of the service {id} has expired: deregistering it");
            self.deregister();
        }
    }
}

impl Registration {
    /// Returns a registration whose probes have not passed yet.
    pub(super) fn new(
        source: Source,
        definition: Service,
        plans: Vec<CheckPlan>,
        step: Step,
    ) -> Self {
        let mut checks = Vec::new();
        for plan in plans {
            let probe = CheckDefinition::new(String::new(), CheckKind::Probe(plan));
            checks.push(Check::new(probe, CheckResult::new(Health::Starting, ""), step));
        }
        Self {
            source,
            status: definition.status,
            definition,
            status_until_restart: None,
            checks,
            revision: step.revision,
        }
    }

    pub(super) fn plans(&self) -> Vec<CheckPlan> {
        let mut plans = Vec::new();
        for check in &self.checks {
            if let CheckKind::Probe(plan) = check.kind() {
                plans.push(plan.clone());
            }
        }
        plans
    }

    pub(super) fn wanted_status(&self) -> ServiceStatus {
        self.status_until_restart.unwrap_or(self.status)
    }

    fn owner(&self) -> Option<&str> {
        match &self.source {
            Source::Lease { owner, .. } => Some(owner),
            Source::File | Source::Request => None,
        }
    }

    fn ttl(&self) -> Option<Duration> {
        match self.source {
            Source::Lease { ttl, .. } => Some(ttl),
            Source::File | Source::Request => None,
        }
    }

    fn lease_deadline(&self) -> Option<RunTime> {
        match self.source {
            Source::Lease { ttl, renewed_at, .. } => Some(renewed_at + ttl),
            Source::File | Source::Request => None,
        }
    }

    fn has_started(&self) -> bool {
        self.checks.iter().all(|check| check.result.health != Health::Starting)
    }

    fn is_renewed_by(&self, new: &Self) -> bool {
        let same_probes =
            self.checks.iter().map(Check::kind).eq(new.checks.iter().map(Check::kind));
        self.definition == new.definition && self.ttl() == new.ttl() && same_probes
    }

    /// Takes over what the checks of the replaced registration have found.
    fn inherit_results(&mut self, old: &Self, new_probes: NewProbes, step: Step) {
        if place(&self.definition) != place(&old.definition) {
            return;
        }
        let was_working = !old.checks.iter().any(|check| check.result.health.is_failing());
        let mut unmatched: Vec<&Check> = old.checks.iter().collect();
        for check in &mut self.checks {
            let same = unmatched.iter().position(|old| old.kind().tests_the_same(check.kind()));
            if let Some(index) = same {
                let definition = CheckDefinition::clone(&check.definition);
                *check = unmatched.remove(index).redefined(definition, step);
            } else if was_working && new_probes == NewProbes::Presumed {
                check.result.health = Health::Presumed;
            }
        }
    }
}

/// Returns the address and the port of a service. A check result holds only for that place.
pub(crate) fn place(service: &Service) -> (String, u16) {
    (service.address.clone(), service.port)
}
