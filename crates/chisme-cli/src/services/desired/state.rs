//! The desired state machine, driven by changes, probe results and timeouts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chisme::Service;

use super::change::{Change, Refusal};
use super::check::{Check, CheckKind, ExitOne, Finding, ProbeId, Reaction};
use super::service::{Checks, LocalService};
use super::step::{Revision, RunTime, Step};
use crate::api::health_check::CheckPlan;

/// The local node's tags, services and health checks. Clones share each service until it is
/// modified.
#[derive(Clone, Debug, Default)]
pub(crate) struct DesiredState {
    pub(super) tags: BTreeMap<String, String>,
    /// The tags from the last applied configuration file.
    pub(super) configured_tags: BTreeMap<String, String>,
    /// The checks that apply to all services, including the node's maintenance mode.
    pub(super) node_checks: Checks,
    /// The services, keyed by ID.
    pub(super) services: BTreeMap<String, Arc<LocalService>>,
    /// The number of candidacies for each service ID that runs only while this node is a leader.
    pub(super) leader_services: BTreeMap<String, usize>,
    pub(super) phase: Phase,
    /// How long a program that has crashed stays listed.
    pub(super) crash_retention: Duration,
    revision: Revision,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    /// The node has not started, so nothing is published.
    #[default]
    Loading,
    Running,
    /// Changes are refused. Leases and TTLs stop expiring because clients cannot renew them.
    Leaving(Departure),
}

/// Whether a leaving agent is expected back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Departure {
    /// The agent may be restarting, so its peers keep offering its services for a moment.
    MayReturn,
    ForGood,
}

/// The result of a successful change.
#[derive(Debug)]
pub(crate) struct Applied {
    pub(crate) state: DesiredState,
    /// The revision that must be saved for the change to survive a restart. For a no-op heartbeat,
    /// this is the revision at which the lease or check last changed.
    pub(crate) revision: Revision,
}

/// A check that the agent has to run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Probe<'a> {
    pub(crate) id: ProbeId,
    pub(crate) plan: &'a CheckPlan,
    pub(crate) exit_one: ExitOne,
    /// What earlier runs have found, also before the agent's restart.
    pub(crate) reaction: Reaction,
    /// The service being checked, or `None` for a node check.
    pub(crate) service: Option<&'a Service>,
}

impl DesiredState {
    /// Returns the current revision, which increases whenever the record or the state file may have
    /// changed.
    pub(crate) const fn revision(&self) -> Revision {
        self.revision
    }

    pub(crate) const fn tags(&self) -> &BTreeMap<String, String> {
        &self.tags
    }

    /// Returns the IDs of the configured services that a client has deregistered.
    pub(crate) fn deregistered_from_file(&self) -> Vec<&str> {
        let mut ids = Vec::new();
        for (id, service) in &self.services {
            if service.configured.is_some() && service.active().is_none() {
                ids.push(id.as_str());
            }
        }
        ids
    }

    /// Returns the checks that have an ID, each paired with its service (`None` for node checks).
    pub(crate) fn checks(&self) -> Vec<(Option<&Service>, &Check)> {
        let mut checks: Vec<_> = self.node_checks.values().map(|check| (None, check)).collect();
        for service in self.services.values() {
            let Some(active) = service.active() else { continue };
            checks.extend(service.checks.values().map(|check| (Some(&active.definition), check)));
        }
        checks
    }

    /// Returns the checks that the agent has to run.
    pub(crate) fn probes(&self) -> Vec<Probe<'_>> {
        let mut probes = Vec::new();
        for check in self.node_checks.values() {
            probes.extend(Probe::of(check, None));
        }
        for service in self.services.values() {
            // Use the active definition for every check because all registrations of a service
            // share the same address and port.
            let Some(active) = service.active() else { continue };
            for check in service.all_checks() {
                probes.extend(Probe::of(check, Some(&active.definition)));
            }
        }
        probes
    }

    /// Returns the time at which [`expire`](Self::expire) must next be called.
    pub(crate) fn next_deadline(&self) -> Option<RunTime> {
        if self.is_leaving() {
            return None;
        }
        let of_node = self.node_checks.values().filter_map(Check::ttl_deadline);
        let of_services = self.services.values().filter_map(|service| service.next_deadline());
        of_node.chain(of_services).chain(self.crash_deadline()).min()
    }

    /// Marks the node as started and publishing its record. A program that crashes stays listed
    /// for `crash_retention`.
    pub(crate) const fn start(&mut self, crash_retention: Duration) {
        self.crash_retention = crash_retention;
        self.phase = Phase::Running;
    }

    /// Marks the node as leaving, after which changes are refused. Only the first call counts.
    pub(crate) const fn leave(&mut self, departure: Departure) {
        if self.is_leaving() {
            return;
        }
        self.phase = Phase::Leaving(departure);
        if matches!(departure, Departure::ForGood) {
            // The record changes, because no service outlives the node any more.
            self.revision = self.revision.next();
        }
    }

    pub(super) const fn is_leaving(&self) -> bool {
        matches!(self.phase, Phase::Leaving(_))
    }

    /// Applies a change to a copy of the state and returns the copy.
    pub(crate) fn apply(&self, change: Change, now: RunTime) -> Result<Applied, Refusal> {
        if self.is_leaving() {
            return Err(Refusal::Leaving);
        }
        let step = self.step(now);
        let mut state = self.clone();
        let revision = state.edit(change, step)?;
        // Skip the revision bump and the limit check for a no-op heartbeat, for which `edit`
        // returns an earlier revision.
        if revision == step.revision {
            state.repeat_checks_after_pauses(self, step);
            state.note_leader_services();
            state.finish(step);
            if state.check_limits().is_err() {
                state.forget_all_crashes();
                state.check_limits()?;
            }
        }
        Ok(Applied { state, revision })
    }

    /// Records what a probe has found, unless its check has been replaced.
    pub(crate) fn report(&mut self, probe: ProbeId, finding: Finding, now: RunTime) {
        let step = self.step(now);
        let Some(check) = self.probe_mut(probe) else { return };
        match finding {
            Finding::Result(result) => check.report(result, step),
            Finding::Slow(reason) => check.mark_slow(reason, step),
        }
        if check.revision == step.revision {
            self.finish(step);
        }
    }

    /// Expires overdue leases and TTLs, and deregisters services that have been critical for too
    /// long.
    pub(crate) fn expire(&mut self, now: RunTime) {
        if self.next_deadline().is_none_or(|deadline| deadline > now) {
            return;
        }
        let step = self.step(now);
        for check in self.node_checks.values_mut() {
            check.expire_ttl(step);
        }
        for service in self.services.values_mut() {
            if service.next_deadline().is_some_and(|deadline| deadline <= now) {
                Arc::make_mut(service).expire(step);
            }
        }
        self.forget_old_crashes(now);
        self.finish(step);
    }

    /// Requires a fresh result of each check whose service or node was out of service on request in
    /// the state `before`, and no longer is. Operators restart programs during such a pause, so the
    /// last result may be that of another process.
    fn repeat_checks_after_pauses(&mut self, before: &Self, step: Step) {
        let was_in_maintenance = before.maintenance().is_some();
        if self.maintenance().is_some() {
            return;
        }
        if was_in_maintenance {
            // A node's TTL check keeps its result. It often stands for a rare job such as a backup,
            // and all services would have to wait for that.
            for check in self.node_checks.values_mut() {
                if matches!(check.kind(), CheckKind::Probe(_)) {
                    check.repeat(step);
                }
            }
        }
        for (id, service) in &mut self.services {
            let Some(old) = before.services.get(id) else { continue };
            if (was_in_maintenance || old.is_paused()) && !service.is_paused() {
                Arc::make_mut(service).all_checks_mut().for_each(|check| check.repeat(step));
            }
        }
    }

    fn note_leader_services(&mut self) {
        for id in self.leader_services.keys() {
            if let Some(service) = self.services.get_mut(id)
                && service.active().is_some()
                && !service.is_of_leader
            {
                Arc::make_mut(service).is_of_leader = true;
            }
        }
    }

    pub(super) const fn step(&self, now: RunTime) -> Step {
        Step { now, revision: self.revision.next() }
    }

    /// Prunes empty services and advances the revision after a state change.
    pub(super) fn finish(&mut self, step: Step) {
        self.forget_replaced_crashes();
        self.services.retain(|_, service| !service.is_empty());
        self.revision = step.revision;
    }

    fn probe_mut(&mut self, probe: ProbeId) -> Option<&mut Check> {
        for check in self.node_checks.values_mut() {
            if check.probe_id == probe {
                return Some(check);
            }
        }
        for service in self.services.values_mut() {
            let Some(index) = service.all_checks().position(|check| check.probe_id == probe) else {
                continue;
            };
            return Arc::make_mut(service).all_checks_mut().nth(index);
        }
        None
    }
}

impl<'a> Probe<'a> {
    fn of(check: &'a Check, service: Option<&'a Service>) -> Option<Self> {
        let CheckKind::Probe(plan) = check.kind() else { return None };
        let exit_one = if check.is_from_file { ExitOne::Warns } else { ExitOne::Fails };
        Some(Self { id: check.probe_id, plan, exit_one, reaction: check.result.reaction, service })
    }
}
