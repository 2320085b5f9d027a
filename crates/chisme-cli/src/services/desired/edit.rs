//! Applies each kind of change to the desired state and enforces limits on the result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chisme::internal::Record;
use chisme::{Service, ServiceStatus};

use super::change::{
    Change, ConfiguredService, MAX_CHECKS, NewCheck, OtherChecks, Refusal, Scope, StatusLifetime,
};
use super::check::{Check, CheckDefinition, CheckKind, CheckResult, Health};
use super::service::{Checks, LocalService, NewProbes, Registration, Source, endpoint};
use super::state::{DesiredState, Phase};
use super::step::{Revision, Step};
use crate::api::health_check::CheckPlan;
use crate::api::services::TagChanges;

impl DesiredState {
    /// Applies a change and returns the revision that must be saved to make it durable. On error,
    /// the state may be partially modified.
    pub(super) fn edit(&mut self, change: Change, step: Step) -> Result<Revision, Refusal> {
        match change {
            Change::Configure { tags, services, checks } => {
                let checks = self.presume_added_checks(checks);
                self.configure_tags(tags);
                self.configure_services(services, step);
                self.configure_checks(checks, step);
            }
            Change::ReplaceTags(tags) => self.tags = tags,
            Change::EditTags(changes) => self.edit_tags(changes),
            Change::Register { id, spec, holder } => {
                let Some(ttl) = spec.ttl else {
                    self.register(spec.service(&id), spec.plans(), step);
                    return Ok(step.revision);
                };
                let source = Source::Lease { holder, ttl, renewed_at: step.now, is_stale: false };
                let mut new = Registration::new(source, spec.service(&id), spec.plans(), step);
                new.supervisor = spec.supervisor;
                return self.entry(&id).lease(new, step);
            }
            Change::RegisterWithChecks { service, checks, others } => {
                self.register_with_checks(service, checks, others, step);
            }
            Change::SetStatus { id, status, lifetime, holder } => {
                if let Some(holder) = &holder {
                    self.entry(&id).drop_overdue_leases(holder, step.now);
                }
                self.set_status(&id, status, lifetime, holder.as_deref())?;
            }
            Change::Deregister { id, holder } => self.deregister(&id, holder.as_deref())?,
            Change::Crash { id, holder, status } => {
                if !self.entry(&id).crash(&holder, status, step) {
                    return Err(Refusal::NotOnlyHolder(id));
                }
            }
            Change::StandFor(job) => self.forget_programs_of(&job),
            Change::PutCheck(scope, check) => {
                self.expect_registered(&scope)?;
                self.put_check(&scope, check, NewProbes::Presumed, step);
            }
            Change::RemoveCheck(id) => _ = self.take_check(&id).ok_or(Refusal::UnknownCheck(id))?,
            Change::UpdateTtl { id, health, note } => {
                return self.update_ttl(id, health, note, step);
            }
            Change::StartMaintenance { scope, reason } => {
                self.expect_registered(&scope)?;
                self.put_check(&scope, maintenance(&scope, reason), NewProbes::Starting, step);
            }
            Change::EndMaintenance(scope) => {
                self.expect_registered(&scope)?;
                self.take_check(&scope.maintenance_id());
            }
            Change::BeginCandidacy(id) => *self.leader_services.entry(id).or_default() += 1,
            Change::EndCandidacy(id) => {
                self.leader_services.entry(id).and_modify(|candidacies| *candidacies -= 1);
                self.leader_services.retain(|_, candidacies| *candidacies > 0);
            }
        }
        Ok(step.revision)
    }

    fn configure_tags(&mut self, tags: BTreeMap<String, String>) {
        for key in self.configured_tags.keys() {
            if !tags.contains_key(key) {
                self.tags.remove(key);
            }
        }
        for (key, value) in &tags {
            if self.configured_tags.get(key) != Some(value) {
                self.tags.insert(key.clone(), value.clone());
            }
        }
        self.configured_tags = tags;
    }

    fn configure_services(&mut self, services: BTreeMap<String, ConfiguredService>, step: Step) {
        let new_probes = self.new_probes();
        for (id, service) in &mut self.services {
            if service.configured.is_some() && !services.contains_key(id) {
                Arc::make_mut(service).unconfigure();
            }
        }
        for (id, configured) in services {
            let service = self.entry(&id);
            if service.configured.as_ref() != Some(&configured) {
                service.configure(configured, new_probes, step);
            }
        }
    }

    /// Lets the probes that a reload adds to the node, or to a service that is registered already,
    /// pass until their first result.
    fn presume_added_checks(&self, mut checks: Vec<(Scope, NewCheck)>) -> Vec<(Scope, NewCheck)> {
        if self.new_probes() != NewProbes::Presumed {
            return checks;
        }
        for (scope, new) in &mut checks {
            let is_probe = matches!(new.definition.kind, CheckKind::Probe(_));
            let is_added = self.scope_of(&new.definition.id).is_none();
            if is_probe && is_added && self.expect_registered(scope).is_ok() {
                new.health = Health::Presumed;
            }
        }
        checks
    }

    /// Makes the checks from files match `checks`. A client's check with the same ID stays, if it
    /// is for the same service.
    fn configure_checks(&mut self, checks: Vec<(Scope, NewCheck)>, step: Step) {
        let mut stale = self.file_checks();
        for (scope, new) in checks {
            let id = new.definition.id.clone();
            let is_up_to_date = match self.find_check(&id) {
                Some((old_scope, old)) if old.is_from_file => {
                    old_scope == scope && *old.definition == new.definition
                }
                Some((old_scope, old)) => old_scope == scope && *old.kind() != CheckKind::Lost,
                None => false,
            };
            // A service that a client has deregistered stays so.
            if self.expect_registered(&scope).is_err() {
                continue;
            }
            if is_up_to_date {
                stale.remove(&id);
                continue;
            }
            // A check that the file has moved elsewhere leaves no placeholder behind.
            if stale.remove(&id) && self.scope_of(&id).as_ref() != Some(&scope) {
                self.take_check(&id);
            }
            self.put_check(&scope, new, self.new_probes(), step);
            self.checks_mut(&scope).entry(id).and_modify(|check| check.is_from_file = true);
        }
        for id in stale {
            self.take_check(&id);
        }
    }

    /// Returns the IDs of the checks that come from files.
    fn file_checks(&self) -> BTreeSet<String> {
        let of_services = self.services.values().flat_map(|service| service.checks.values());
        let all = self.node_checks.values().chain(of_services);
        all.filter(|check| check.is_from_file).map(|check| check.id().to_owned()).collect()
    }

    fn find_check(&self, id: &str) -> Option<(Scope, &Check)> {
        let scope = self.scope_of(id)?;
        let check = match &scope {
            Scope::Node => self.node_checks.get(id)?,
            Scope::Service(service) => self.services.get(service)?.checks.get(id)?,
        };
        Some((scope, check))
    }

    /// Returns how a probe counts that the configuration adds to a service or changes.
    const fn new_probes(&self) -> NewProbes {
        match self.phase {
            Phase::Loading => NewProbes::Starting,
            Phase::Running | Phase::Leaving(_) => NewProbes::Presumed,
        }
    }

    fn edit_tags(&mut self, changes: TagChanges) {
        for (key, value) in changes {
            match value {
                Some(value) => self.tags.insert(key, value),
                None => self.tags.remove(&key),
            };
        }
    }

    fn register(&mut self, definition: Service, plans: Vec<CheckPlan>, step: Step) {
        let id = definition.id().to_owned();
        let service = self.entry(&id);
        service.register(Registration::new(Source::Request, definition, plans, step), step);
        // Drop the placeholder for lost state because this registration supersedes what was lost.
        service.checks.remove(&Scope::Service(id).lost_check_id());
    }

    fn register_with_checks(
        &mut self,
        definition: Service,
        checks: Vec<NewCheck>,
        others: OtherChecks,
        step: Step,
    ) {
        let scope = Scope::Service(definition.id().to_owned());
        let maintenance_id = scope.maintenance_id();
        if others == OtherChecks::Remove {
            self.entry(definition.id()).checks.retain(|id, _| {
                *id == maintenance_id || checks.iter().any(|new| new.definition.id == *id)
            });
        }
        let active = self.entry(definition.id()).active();
        let has_moved = active.is_none_or(|old| endpoint(&old.definition) != endpoint(&definition));
        let new_probes = if has_moved { NewProbes::Starting } else { NewProbes::Presumed };
        let plans = match (active, others) {
            (Some(old), OtherChecks::Keep) => old.plans(),
            _ => Vec::new(),
        };
        self.register(definition, plans, step);
        for check in checks {
            self.put_check(&scope, check, new_probes, step);
        }
    }

    fn set_status(
        &mut self,
        id: &str,
        status: ServiceStatus,
        lifetime: StatusLifetime,
        holder: Option<&str>,
    ) -> Result<(), Refusal> {
        let service = self.entry(id);
        if let Some(holder) = holder
            && !service.has_only_holder(holder)
        {
            if service.may_be_only_holder(holder) {
                return Err(Refusal::OtherLeaseInDoubt(id.to_owned()));
            }
            return Err(Refusal::NotOnlyHolder(id.to_owned()));
        }
        if service.active().is_none() {
            return Err(Refusal::not_registered(id));
        }
        service.set_status(status, lifetime);
        if holder.is_some() && status == ServiceStatus::Draining {
            // The supervisor is stopping its program, so the end of its lease is no crash.
            service.registrations[0].supervisor = None;
        }
        // An operator who sets the status to running acknowledges any lost checks, so remove their
        // placeholders.
        if holder.is_none() && status == ServiceStatus::Running {
            service.checks.retain(|_, check| *check.kind() != CheckKind::Lost);
        }
        Ok(())
    }

    fn deregister(&mut self, id: &str, holder: Option<&str>) -> Result<(), Refusal> {
        let service = self.entry(id);
        if let Some(holder) = holder {
            if !service.release(holder) {
                return Err(Refusal::NotOnlyHolder(id.to_owned()));
            }
            return Ok(());
        }
        if service.active().is_none() && service.checks.is_empty() {
            return Err(Refusal::not_registered(id));
        }
        service.deregister();
        Ok(())
    }

    /// Adds or replaces a check. If a new probe replaces a passing check that tested something
    /// else, `new_probes` decides whether the probe is presumed healthy until its first result.
    fn put_check(&mut self, scope: &Scope, new: NewCheck, new_probes: NewProbes, step: Step) {
        let NewCheck { definition, mut health } = new;
        let id = definition.id.clone();
        let old = match self.take_check(&id) {
            Some((old_scope, old)) if old_scope == *scope => Some(old),
            Some((old_scope, _)) => {
                self.note_moved_check(&old_scope, &id, step);
                None
            }
            None => None,
        };
        let check = match old {
            Some(old) if old.kind().tests_the_same(&definition.kind) => {
                old.redefined(definition, step)
            }
            old => {
                let was_working = old.is_some_and(|old| !old.result.health.is_failing());
                let is_probe = matches!(definition.kind, CheckKind::Probe(_));
                if was_working && is_probe && new_probes == NewProbes::Presumed {
                    health = Health::Presumed;
                }
                Check::new(definition, CheckResult::new(health, ""), step)
            }
        };
        self.checks_mut(scope).insert(id, check);
    }

    /// Adds a critical placeholder check to a service that has just lost the check `id`.
    ///
    /// As in Consul, registering an existing check ID elsewhere moves the check. Without a
    /// placeholder, the original service would go unchecked and stay healthy forever.
    fn note_moved_check(&mut self, from: &Scope, id: &str, step: Step) {
        if *from == Scope::Node {
            return;
        }
        let reason = format!("the ID of its check {id} is now used elsewhere");
        let lost = Check::lost(from.lost_check_id(), &reason, step);
        self.checks_mut(from).insert(from.lost_check_id(), lost);
    }

    fn update_ttl(
        &mut self,
        id: String,
        health: Health,
        note: String,
        step: Step,
    ) -> Result<Revision, Refusal> {
        let Some(scope) = self.scope_of(&id) else { return Err(Refusal::UnknownCheck(id)) };
        let check = self.checks_mut(&scope).get_mut(&id).expect("the check is in its scope");
        match check.kind() {
            CheckKind::Ttl(_) => check.heartbeat(health, note, step),
            // Report a lost check as unknown, which prompts the client to re-register it.
            CheckKind::Lost => return Err(Refusal::UnknownCheck(id)),
            CheckKind::Probe(_)
            | CheckKind::Maintenance
            | CheckKind::Crashed
            | CheckKind::Listener => {
                return Err(Refusal::NoTtl(id));
            }
        }
        Ok(check.revision)
    }

    /// Returns a service's entry, inserting an empty one if needed.
    fn entry(&mut self, id: &str) -> &mut LocalService {
        Arc::make_mut(self.services.entry(id.to_owned()).or_default())
    }

    fn expect_registered(&self, scope: &Scope) -> Result<(), Refusal> {
        let Scope::Service(id) = scope else { return Ok(()) };
        match self.services.get(id) {
            Some(service) if service.active().is_some() => Ok(()),
            _ => Err(Refusal::not_registered(id)),
        }
    }

    pub(super) fn checks_mut(&mut self, scope: &Scope) -> &mut Checks {
        match scope {
            Scope::Node => &mut self.node_checks,
            Scope::Service(id) => &mut self.entry(id).checks,
        }
    }

    fn scope_of(&self, check_id: &str) -> Option<Scope> {
        if self.node_checks.contains_key(check_id) {
            return Some(Scope::Node);
        }
        let mut services = self.services.iter();
        let (id, _) = services.find(|(_, service)| service.checks.contains_key(check_id))?;
        Some(Scope::Service(id.clone()))
    }

    fn take_check(&mut self, id: &str) -> Option<(Scope, Check)> {
        let scope = self.scope_of(id)?;
        let check = self.checks_mut(&scope).remove(id)?;
        Some((scope, check))
    }

    /// Enforces the limit on checks and validates the record. Failure reasons and detected
    /// addresses do not count towards the record's size, because they are dropped if they do not
    /// fit.
    pub(super) fn check_limits(&self) -> Result<(), Refusal> {
        if self.count_checks() > MAX_CHECKS {
            return Err(Refusal::TooManyChecks);
        }
        let mut record = Record::default().with_tags((&self.tags).into());
        for service in self.services.values() {
            // Any of the registrations may become active, so reserve room for the largest.
            let mut largest = Record::default();
            for registration in &service.registrations {
                let alone = Record::default().with_service(registration.definition.clone());
                if service.registrations.len() > 1 {
                    alone.check()?;
                }
                if largest.is_empty() || alone.encoded_len() > largest.encoded_len() {
                    largest = alone;
                }
            }
            largest.services.values().for_each(|service| record.services.insert(service.clone()));
        }
        Ok(record.check()?)
    }

    /// Counts the probes and TTL checks. Maintenance checks are excluded, so that maintenance mode
    /// can be enabled even when the limit has been reached.
    fn count_checks(&self) -> usize {
        let of_services = self.services.values().flat_map(|service| service.all_checks());
        self.node_checks.values().chain(of_services).filter(|check| check.is_monitoring()).count()
    }
}

/// Builds the check that represents maintenance mode, named as in Consul.
fn maintenance(scope: &Scope, reason: String) -> NewCheck {
    let mut definition = CheckDefinition::new(scope.maintenance_id(), CheckKind::Maintenance);
    scope.maintenance_name().clone_into(&mut definition.name);
    definition.notes = reason;
    NewCheck { definition, health: Health::Critical }
}
