//! A local service, with its registrations, status, leases and checks.
//!
//! Several programs may hold a lease on the same service and port, such as two versions during an
//! upgrade. Each program has its own registration and checks. The newest registration that has
//! finished starting is published, so a version that never becomes healthy does not displace the
//! old version.

use std::collections::BTreeMap;
use std::time::Duration;

use chisme::internal::{Location, location};
use chisme::{Service, ServiceStatus};
use serde::{Deserialize, Serialize};

use super::change::{ConfiguredService, MAX_LEASES, Refusal, StatusLifetime};
use super::check::{Check, CheckDefinition, CheckKind, CheckResult, Health};
use super::step::{Revision, RunTime, Step};
use crate::api::formats::{as_text, duration};
use crate::api::health_check::CheckPlan;
use crate::api::services::Supervisor;

/// Health checks, keyed by ID.
pub(super) type Checks = BTreeMap<String, Check>;

/// Everything that the agent knows about one service ID.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct LocalService {
    /// The definition from the last applied configuration file. Kept after deregistration so that a
    /// reload does not bring the service back.
    pub(super) configured: Option<ConfiguredService>,
    /// The current registrations, oldest first. There can be several only if all of them are
    /// leased.
    pub(super) registrations: Vec<Registration>,
    /// Consul-style checks with an ID, including maintenance mode. These survive re-registration.
    pub(super) checks: Checks,
    /// Whether a candidacy has named the service since it was registered. This is saved, because a
    /// restarted agent must not offer a leader's program that has lost its term.
    pub(super) is_of_leader: bool,
}

/// One registration of a service, made by the configuration file or a client.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Registration {
    pub(super) source: Source,
    #[serde(with = "super::saved_service")]
    pub(super) definition: Service,
    /// The requested status, initially taken from `definition`.
    #[serde(with = "as_text")]
    pub(super) status: ServiceStatus,
    #[serde(skip)]
    status_until_restart: Option<ServiceStatus>,
    /// The probes that came with the definition.
    pub(super) checks: Vec<Check>,
    /// Set once a socket has listened on the port of a service that has no check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) listener: Option<Check>,
    /// Set while an expired lease would mean that the program has crashed.
    #[serde(default)]
    pub(super) supervisor: Option<Supervisor>,
    /// The revision in which the registration was made.
    #[serde(skip)]
    revision: Revision,
    #[serde(skip)]
    pub(super) registered_at: RunTime,
}

/// Where a registration comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Source {
    File,
    Request,
    /// A registration that expires unless its holder renews it within `ttl`.
    Lease {
        holder: String,
        #[serde(with = "duration")]
        ttl: Duration,
        #[serde(skip)]
        renewed_at: RunTime,
        /// Whether the service counts as starting until the next renewal.
        #[serde(default)]
        is_stale: bool,
    },
    /// What remains of a lease whose program has crashed. It is the service's only registration.
    Crash {
        holder: String,
        /// When the program was last known to run.
        #[serde(skip)]
        since: RunTime,
    },
}

/// The health to assume for a probe added to a running service, until the probe's first result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewProbes {
    /// Assume that the probe passes, so that a cluster-wide reload does not take every instance out
    /// of service.
    Presumed,
    /// Require a real result, for example because the service may have died while the agent was
    /// stopped.
    Starting,
}

impl LocalService {
    /// Returns the registration to publish, or `None` if the service is not registered.
    pub(super) fn active(&self) -> Option<&Registration> {
        let started = self.registrations.iter().rfind(|registration| registration.has_started());
        started.or(self.registrations.last())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.configured.is_none() && self.registrations.is_empty() && self.checks.is_empty()
    }

    pub(super) fn is_leased(&self) -> bool {
        self.active().is_some_and(|active| active.holder().is_some())
    }

    /// Returns whether a check or a lease would show that the service has stopped.
    pub(super) fn is_monitored(&self) -> bool {
        self.is_leased()
            || self.crashed_at().is_some()
            || self.active_checks().any(Check::is_monitoring)
    }

    /// Returns whether the service is out on request: through its status, or by maintenance.
    pub(super) fn is_paused(&self) -> bool {
        let wanted = self.active().map(Registration::wanted_status);
        if wanted.is_some_and(|status| !status.accepts_requests()) {
            return true;
        }
        self.checks.values().any(|check| *check.kind() == CheckKind::Maintenance)
    }

    /// Returns the service's own checks that decide its published status.
    pub(super) fn active_checks(&self) -> impl Iterator<Item = &Check> {
        let probes = self.active().into_iter().flat_map(|active| &active.checks);
        probes.chain(self.checks.values()).chain(self.listener())
    }

    pub(super) fn all_checks(&self) -> impl Iterator<Item = &Check> {
        let probes = self.registrations.iter().flat_map(|registration| &registration.checks);
        probes.chain(self.checks.values())
    }

    pub(super) fn all_checks_mut(&mut self) -> impl Iterator<Item = &mut Check> {
        let probes = self.registrations.iter_mut().flat_map(|one| &mut one.checks);
        probes.chain(self.checks.values_mut())
    }

    /// Applies a new or changed definition from the configuration file.
    pub(super) fn configure(
        &mut self,
        configured: ConfiguredService,
        new_probes: NewProbes,
        step: Step,
    ) {
        self.forget_crash();
        let ConfiguredService { definition, plans } = configured.clone();
        let mut new = Registration::new(Source::File, definition, plans, step);
        if let Some(old) = self.active() {
            new.inherit_results(old, new_probes, step);
            let status_before = match &self.configured {
                Some(before) => before.definition.status(),
                // The previous configuration file did not define this service, so use the status
                // that it was registered with at runtime.
                None => old.definition.status(),
            };
            // Preserve a runtime status such as a drain, unless the file changes the status.
            if new.definition.status() == status_before {
                new.status = old.status;
                new.status_until_restart = old.status_until_restart;
            }
        }
        self.registrations = vec![new];
        self.configured = Some(configured);
    }

    /// Handles the service's removal from the configuration file. The service stays registered if a
    /// client has since re-registered it.
    pub(super) fn unconfigure(&mut self) {
        self.configured = None;
        if self.active().is_none_or(|active| active.source == Source::File) {
            self.deregister();
        }
    }

    /// Replaces all registrations with a single permanent registration.
    pub(super) fn register(&mut self, mut new: Registration, step: Step) {
        self.forget_crash();
        if let Some(old) = self.active() {
            new.inherit_results(old, NewProbes::Presumed, step);
        }
        self.registrations = vec![new];
    }

    /// Adds or renews a leased registration. Returns the revision at which the registration was
    /// created, so a plain renewal returns the same revision as before.
    pub(super) fn lease(&mut self, mut new: Registration, step: Step) -> Result<Revision, Refusal> {
        self.forget_crash();
        let id = new.definition.id().to_owned();
        if let Some(active) = self.active() {
            if active.holder().is_none() {
                return Err(Refusal::Permanent(id));
            }
            // Refuse a second instance at a different address or port, because only one instance
            // per ID can be published.
            if endpoint(&active.definition) != endpoint(&new.definition) {
                return Err(Refusal::Held { id, port: active.definition.port() });
            }
        }
        let own = self.registrations.iter_mut().find(|old| old.holder() == new.holder());
        if let Some(old) = own {
            if old.is_renewed_by(&new) {
                if old.is_stale() {
                    old.revision = step.revision;
                }
                old.source = new.source;
                if old.status != ServiceStatus::Draining {
                    old.supervisor = new.supervisor;
                }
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

    /// Drops the leases of other supervisors that have missed a renewal, because their programs
    /// cannot take over the requests of `holder`. A supervisor that was only late registers again.
    pub(super) fn drop_overdue_leases(&mut self, holder: &str, now: RunTime) {
        self.registrations.retain(|one| one.holder() == Some(holder) || !one.is_overdue(now));
    }

    /// Returns whether `holder` is the only lease holder.
    pub(super) fn has_only_holder(&self, holder: &str) -> bool {
        matches!(&self.registrations[..], [only] if only.holder() == Some(holder))
    }

    /// Returns whether all other leases may be those of killed supervisors, because none was
    /// renewed since `holder` registered or the agent started. Each is soon renewed or overdue.
    pub(super) fn may_be_only_holder(&self, holder: &str) -> bool {
        let Some(own) = self.position_of(holder) else { return false };
        let since = self.registrations[own].registered_at;
        let mut others = self.registrations.iter().filter(|one| one.holder() != Some(holder));
        others.all(|other| other.last_supervised().is_some_and(|renewed| renewed <= since))
    }

    pub(super) fn set_status(&mut self, status: ServiceStatus, lifetime: StatusLifetime) {
        let is_checked = self.all_checks().any(Check::is_monitoring);
        for registration in &mut self.registrations {
            let is_monitored = is_checked || registration.holder().is_some();
            if lifetime == StatusLifetime::UntilRestart && is_monitored {
                registration.status_until_restart = Some(status);
            } else {
                registration.status_until_restart = None;
                registration.status = status;
            }
        }
    }

    /// Releases `holder`'s lease. Returns false if `holder` holds no lease.
    pub(super) fn release(&mut self, holder: &str) -> bool {
        let Some(index) = self.position_of(holder) else { return false };
        self.registrations.remove(index);
        // The released program may have replaced one whose supervisor was killed. An older program
        // that still runs gets its supervisor back with its next renewal.
        for older in &mut self.registrations[..index] {
            older.supervisor = None;
        }
        if self.registrations.is_empty() {
            self.deregister();
        }
        true
    }

    /// Returns the index of the registration that `holder` has made, even if it has crashed.
    pub(super) fn position_of(&self, holder: &str) -> Option<usize> {
        self.registrations.iter().position(|one| match &one.source {
            Source::Lease { holder: own, .. } | Source::Crash { holder: own, .. } => own == holder,
            Source::File | Source::Request => false,
        })
    }

    pub(super) fn deregister(&mut self) {
        self.registrations.clear();
        self.checks.clear();
        self.is_of_leader = false;
    }

    /// Returns the time at which [`expire`](Self::expire) must next be called.
    pub(super) fn next_deadline(&self) -> Option<RunTime> {
        let leases = self.registrations.iter().filter_map(Registration::lease_deadline);
        let ttls = self.checks.values().filter_map(Check::ttl_deadline);
        leases.chain(ttls).chain(self.deregistration_deadline()).min()
    }

    pub(super) fn deregistration_deadline(&self) -> Option<RunTime> {
        self.checks.values().filter_map(Check::deregistration_deadline).min()
    }

    /// Expires overdue leases and TTLs, and deregisters the service if it has been critical for too
    /// long.
    pub(super) fn expire(&mut self, step: Step) {
        if self.deregistration_deadline().is_some_and(|deadline| deadline <= step.now) {
            // As in Consul, a service from a file returns with the next reload or restart.
            if self.active().is_some_and(|active| active.source == Source::File) {
                self.configured = None;
            }
            return self.deregister();
        }
        for check in self.checks.values_mut() {
            check.expire_ttl(step);
        }
        let published = self.active().cloned();
        self.registrations.retain(|one| one.lease_deadline().is_none_or(|end| end > step.now));
        if let Some(expired) = published
            && self.registrations.is_empty()
        {
            self.end_expired_lease(expired, step);
        }
    }
}

impl Registration {
    /// Creates a registration with all probes in the `Starting` state.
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
            status: definition.status(),
            definition,
            status_until_restart: None,
            checks,
            listener: None,
            supervisor: None,
            revision: step.revision,
            registered_at: step.now,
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
        let wanted = self.status_until_restart.unwrap_or(self.status);
        if self.is_stale() && wanted.accepts_requests() { ServiceStatus::Starting } else { wanted }
    }

    const fn is_stale(&self) -> bool {
        matches!(self.source, Source::Lease { is_stale: true, .. })
    }

    pub(super) fn holder(&self) -> Option<&str> {
        match &self.source {
            Source::Lease { holder, .. } => Some(holder),
            Source::File | Source::Request | Source::Crash { .. } => None,
        }
    }

    fn ttl(&self) -> Option<Duration> {
        match self.source {
            Source::Lease { ttl, .. } => Some(ttl),
            Source::File | Source::Request | Source::Crash { .. } => None,
        }
    }

    pub(super) fn lease_deadline(&self) -> Option<RunTime> {
        match self.source {
            Source::Lease { ttl, renewed_at, .. } => Some(renewed_at + ttl),
            Source::File | Source::Request | Source::Crash { .. } => None,
        }
    }

    fn is_overdue(&self, now: RunTime) -> bool {
        self.last_supervised().is_some_and(|renewed| now - renewed >= Supervisor::MAX_SILENCE)
    }

    /// Returns when a supervisor last renewed this lease, or `None` if it is not a supervisor's.
    fn last_supervised(&self) -> Option<RunTime> {
        let Source::Lease { renewed_at, .. } = self.source else { return None };
        // A supervisor that has begun to drain is no longer noted, and may be killed meanwhile.
        let is_supervised = self.supervisor.is_some() || self.status == ServiceStatus::Draining;
        is_supervised.then_some(renewed_at)
    }

    fn has_started(&self) -> bool {
        self.checks.iter().all(|check| check.result.health != Health::Starting)
    }

    fn is_renewed_by(&self, new: &Self) -> bool {
        let same_probes =
            self.checks.iter().map(Check::kind).eq(new.checks.iter().map(Check::kind));
        self.definition == new.definition && self.ttl() == new.ttl() && same_probes
    }

    /// Carries over check results from the registration being replaced.
    fn inherit_results(&mut self, old: &Self, new_probes: NewProbes, step: Step) {
        if endpoint(&self.definition) != endpoint(&old.definition) {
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

/// Returns a service's address and port. Check results are valid only while both stay the same.
pub(crate) fn endpoint(service: &Service) -> (Location, u16) {
    (location(service).clone(), service.port())
}
