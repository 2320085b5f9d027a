//! The model: the state that the agent should have after each action, computed independently.

use std::collections::{BTreeMap, BTreeSet};

use chisme::ServiceStatus;

use super::{Definition, File, Id, NODE, Request, TTL};
use crate::services::desired::check::Health;

#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) file: File,
    pub(super) zone: Option<u8>,
    pub(super) services: BTreeMap<Id, ModelService>,
    /// The health of each TTL check, and the seconds until it expires.
    pub(super) ttls: BTreeMap<Id, (Health, u64)>,
    pub(super) maintenance: BTreeSet<Id>,
    pub(super) is_leaving: bool,
}

#[derive(Clone, Debug)]
pub(super) struct ModelService {
    pub(super) definition: Definition,
    source: Source,
    wanted: ServiceStatus,
    pub(super) probe: Option<Health>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    File,
    Request,
    /// A lease, with its remaining time in seconds.
    Lease(u64),
}

impl Model {
    pub(super) fn status(&self, id: Id) -> ServiceStatus {
        let service = &self.services[id];
        let ttls = [id, NODE].map(|id| self.ttls.get(id).map(|(health, _)| *health));
        let has = |health| service.probe == Some(health) || ttls.contains(&Some(health));
        match service.wanted {
            ServiceStatus::Running => {}
            other => return other,
        }
        if self.maintenance.contains(id) || self.maintenance.contains(NODE) {
            ServiceStatus::Paused
        } else if has(Health::Critical) {
            ServiceStatus::Failing
        } else if has(Health::Starting) || has(Health::Outdated) {
            ServiceStatus::Starting
        } else if has(Health::Warning) {
            ServiceStatus::Warning
        } else {
            ServiceStatus::Running
        }
    }

    /// Applies a request to the model. Returns `None` if the request should be refused.
    pub(super) fn request(&mut self, request: &Request) -> Option<()> {
        if self.is_leaving {
            return None;
        }
        let paused = self.paused();
        match *request {
            Request::SetZone(zone) => self.zone = zone,
            Request::Register(id, definition) => self.register(id, definition, Source::Request),
            Request::Lease(id, definition) => match self.services.get_mut(id) {
                Some(old) if !matches!(old.source, Source::Lease(_)) => return None,
                Some(old) if old.definition == definition => old.source = Source::Lease(TTL),
                _ => self.register(id, definition, Source::Lease(TTL)),
            },
            Request::SetStatus(id, status) => self.services.get_mut(id)?.wanted = status,
            Request::Deregister(id) => self.deregister(id)?,
            Request::RegisterWithTtl(id, version) => {
                let status = ServiceStatus::Running;
                let has_probe = self.services.get(id).is_some_and(|old| old.probe.is_some());
                self.register(id, Definition { version, status, has_probe }, Source::Request);
                self.request(&Request::AddTtlCheck(id));
            }
            Request::AddTtlCheck(id)
            | Request::StartMaintenance(id)
            | Request::EndMaintenance(id)
                if id != NODE && !self.services.contains_key(id) =>
            {
                return None;
            }
            Request::AddTtlCheck(id) => {
                self.ttls.entry(id).or_insert((Health::Critical, 0)).1 = TTL
            }
            Request::Heartbeat(id, health) => *self.ttls.get_mut(id)? = (health, TTL),
            Request::StartMaintenance(id) => _ = self.maintenance.insert(id),
            Request::EndMaintenance(id) => _ = self.maintenance.remove(id),
            Request::Reload(ref file) => self.reload(file),
        }
        self.end_pauses(&paused);
        Some(())
    }

    /// Returns the services that are drained or in maintenance.
    fn paused(&self) -> BTreeSet<Id> {
        let mut paused = self.maintenance.clone();
        paused.remove(NODE);
        for (id, service) in &self.services {
            if service.wanted == ServiceStatus::Draining || self.maintenance.contains(NODE) {
                paused.insert(id);
            }
        }
        paused
    }

    /// Discards the good results of everything that was paused, and no longer is.
    fn end_pauses(&mut self, paused: &BTreeSet<Id>) {
        for id in paused.difference(&self.paused()) {
            let probe = self.services.get_mut(id).and_then(|service| service.probe.as_mut());
            let ttl = self.ttls.get_mut(id).map(|(health, _)| health);
            for health in probe.into_iter().chain(ttl) {
                if matches!(health, Health::Passing | Health::Presumed | Health::Warning) {
                    *health = Health::Outdated;
                }
            }
        }
    }

    fn register(&mut self, id: Id, definition: Definition, source: Source) {
        let probe = match self.services.get(id) {
            Some(old) => old.probe.unwrap_or(Health::Presumed),
            None => Health::Starting,
        };
        let probe = definition.has_probe.then_some(probe);
        let wanted = definition.status;
        self.services.insert(id, ModelService { definition, source, wanted, probe });
    }

    fn deregister(&mut self, id: Id) -> Option<()> {
        self.ttls.remove(id);
        self.maintenance.remove(id);
        self.services.remove(id).map(drop)
    }

    fn reload(&mut self, new: &File) {
        let old = std::mem::replace(&mut self.file, new.clone());
        if old.zone != new.zone {
            self.zone = new.zone;
        }
        for (id, service) in self.services.clone() {
            if service.source == Source::File && !new.services.contains_key(id) {
                self.deregister(id);
            }
        }
        for (&id, &definition) in &new.services {
            if old.services.get(id) == Some(&definition) {
                continue;
            }
            let before = self.services.get(id).cloned();
            self.register(id, definition, Source::File);
            if let Some(before) = before
                && old.services.get(id).unwrap_or(&before.definition).status == definition.status
            {
                self.services.get_mut(id).expect("registered").wanted = before.wanted;
            }
        }
    }

    pub(super) fn probe_result(&mut self, id: Id, health: Health) {
        let Some(ModelService { probe: Some(probe), .. }) = self.services.get_mut(id) else {
            return;
        };
        if (*probe, health) != (Health::Starting, Health::Critical) {
            *probe = health;
        }
    }

    pub(super) fn wait(&mut self, seconds: u64) {
        if self.is_leaving {
            return;
        }
        for (health, left) in self.ttls.values_mut() {
            *left = left.saturating_sub(seconds);
            if *left == 0 {
                *health = Health::Critical;
            }
        }
        for (id, service) in self.services.clone() {
            match service.source {
                Source::Lease(left) if left <= seconds => _ = self.deregister(id),
                Source::Lease(left) => {
                    self.services.get_mut(id).expect("present").source =
                        Source::Lease(left - seconds);
                }
                Source::File | Source::Request => {}
            }
        }
    }

    /// Models loading an outdated state file, which makes all passing checks critical.
    pub(super) fn forget_results(&mut self) {
        let probes = self.services.values_mut().filter_map(|service| service.probe.as_mut());
        for health in probes.chain(self.ttls.values_mut().map(|(health, _)| health)) {
            if matches!(health, Health::Passing | Health::Warning) {
                *health = Health::Critical;
            }
        }
    }

    pub(super) fn reboot(&mut self) {
        self.forget_results();
        for (id, service) in self.services.clone() {
            if matches!(service.source, Source::Lease(_)) {
                self.deregister(id);
            }
        }
        for service in self.services.values_mut() {
            service.probe = service.probe.and(Some(Health::Starting));
        }
    }

    pub(super) fn restart(&mut self, file: &File) {
        self.is_leaving = false;
        let paused = self.paused();
        self.reload(file);
        for (_, left) in self.ttls.values_mut() {
            *left = TTL;
        }
        for service in self.services.values_mut() {
            if let Source::Lease(left) = &mut service.source {
                *left = TTL;
            }
            service.require_real_result();
        }
        self.end_pauses(&paused);
    }
}

impl ModelService {
    /// Presumed health does not survive a restart, so the probe has to pass again.
    fn require_real_result(&mut self) {
        if self.probe == Some(Health::Presumed) {
            self.probe = Some(Health::Starting);
        }
    }
}
