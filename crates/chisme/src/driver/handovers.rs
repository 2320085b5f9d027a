//! Delays the handover of keys until the requests that hold them have finished.

use std::collections::BTreeMap;
use std::sync::Arc;

use chisme_proto::{CandidacyId, Grant, Handover, Instant};

use super::key_guards::KeyGuards;

#[derive(Debug, Default)]
pub(super) struct Handovers {
    /// The guards of each sharded service. The core limits the number of candidacies.
    services: BTreeMap<CandidacyId, Arc<KeyGuards>>,
    /// The handovers that the core has begun. Each ends within a stop time.
    pending: BTreeMap<(CandidacyId, Handover), Pending>,
}

#[derive(Debug)]
struct Pending {
    guards: Arc<KeyGuards>,
    /// When the handover proceeds even if guards remain. `None` until the guards are first checked.
    deadline: Option<Instant>,
}

impl Handovers {
    pub(super) fn add_service(&mut self, id: CandidacyId, guards: Arc<KeyGuards>) {
        self.services.insert(id, guards);
    }

    /// Forgets a candidacy that has ended. Its pending handovers continue.
    pub(super) fn remove_service(&mut self, id: CandidacyId) {
        self.services.remove(&id);
    }

    pub(super) fn set_grant(&self, id: CandidacyId, grant: Option<&Grant>, now: Instant) {
        if let Some(guards) = self.services.get(&id) {
            guards.set_grant(grant.cloned(), now);
        }
    }

    pub(super) fn begin(&mut self, id: CandidacyId, handover: Handover) {
        let guards =
            self.services.get(&id).expect("a service is added before its candidacy begins");
        self.pending.insert((id, handover), Pending { guards: Arc::clone(guards), deadline: None });
    }

    pub(super) fn has_new(&self) -> bool {
        self.pending.values().any(|pending| pending.deadline.is_none())
    }

    /// Removes and returns a handover that no guard blocks any longer.
    pub(super) fn pop_unblocked(&mut self, now: Instant) -> Option<(CandidacyId, Handover)> {
        for (&(id, handover), pending) in &mut self.pending {
            let Some(deadline) = pending.guards.blocks_until(handover, now) else {
                self.pending.remove(&(id, handover));
                return Some((id, handover));
            };
            pending.deadline = Some(deadline);
        }
        None
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.pending.values().filter_map(|pending| pending.deadline).min()
    }
}
