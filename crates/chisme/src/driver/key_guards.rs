//! The keys that requests in flight hold, shared by the handles and the driver.
//!
//! The table has its own copy of the grant, under the same lock. So a guard is either taken before
//! a grant changes, and then the driver waits for it, or it is checked against the new grant.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chisme_proto::{Claim, Grant, Handover, Instant, Right};
use tokio::sync::Notify;

use crate::view::select::KeyHash;

/// The guards of one sharded service.
#[derive(Debug)]
pub(crate) struct KeyGuards {
    /// The [`Claim::hash_seed`] of the local instance.
    pub(crate) hash_seed: u64,
    /// How long a handover waits for a guard that is lost.
    pub(crate) stop_time: Duration,
    /// Notified when guards are lost before their grant has expired.
    pub(crate) revoked: Notify,
    table: Mutex<Table>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyGuardId(u64);

/// Has at most one entry for each guard that the application keeps.
#[derive(Debug, Default)]
struct Table {
    grant: Option<Grant>,
    last_id: KeyGuardId,
    held: BTreeMap<KeyGuardId, KeyHash>,
    lost: BTreeMap<KeyGuardId, LostKey>,
    /// Whether the driver waits for a lost guard, and has not been woken since it last looked.
    is_driver_waiting: bool,
}

#[derive(Debug)]
struct LostKey {
    key: KeyHash,
    /// When the stop time ends.
    deadline: Instant,
}

/// The instance whose claim scores highest for a key.
pub(crate) enum Winner {
    /// This instance, with a claim that is in force.
    ThisInstance,
    Other(Claim),
}

impl Winner {
    pub(crate) fn of(key: KeyHash, right: &Right) -> Option<Self> {
        let Right::AssignKeys { claims, own } = right else { return None };
        let claim = claims.iter().max_by_key(|one| (key.score(one.hash_seed), one.id))?;
        Some(if own.in_force() == Some(claim.id) {
            Self::ThisInstance
        } else {
            Self::Other(*claim)
        })
    }
}

/// The handles' side.
impl KeyGuards {
    pub(crate) fn new(hash_seed: u64, stop_time: Duration) -> Self {
        Self { hash_seed, stop_time, revoked: Notify::new(), table: Mutex::default() }
    }

    /// Adds a guard if this instance owns the key.
    pub(crate) fn hold(&self, key: KeyHash, now: Instant) -> Option<KeyGuardId> {
        let mut table = self.lock();
        let grant = table.grant.as_ref().filter(|grant| now < grant.until)?;
        if !is_owned(key, grant) {
            return None;
        }
        let id = KeyGuardId(table.last_id.0 + 1);
        table.last_id = id;
        table.held.insert(id, key);
        Some(id)
    }

    /// Returns how long a guard is held unless the grant is renewed, or zero once it is lost.
    pub(crate) fn time_left(&self, id: KeyGuardId, now: Instant) -> Duration {
        let mut table = self.lock();
        self.end_expired_grant(&mut table, now);
        match &table.grant {
            Some(grant) if table.held.contains_key(&id) => grant.until - now,
            _ => Duration::ZERO,
        }
    }

    /// Returns what is left of a guard's stop time, which is all of it while the guard is held.
    pub(crate) fn stop_time_left(&self, id: KeyGuardId, now: Instant) -> Duration {
        let mut table = self.lock();
        self.end_expired_grant(&mut table, now);
        match table.lost.get(&id) {
            Some(lost) => lost.deadline - now,
            None => self.stop_time,
        }
    }

    /// Removes a guard. Returns whether the driver must be woken, because it may be waiting for it.
    pub(crate) fn remove(&self, id: KeyGuardId) -> bool {
        let mut table = self.lock();
        table.held.remove(&id);
        table.lost.remove(&id).is_some() && std::mem::take(&mut table.is_driver_waiting)
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The driver's side.
impl KeyGuards {
    /// Replaces the grant. The guards on keys that the new grant does not include are lost.
    pub(crate) fn set_grant(&self, grant: Option<Grant>, now: Instant) {
        let mut table = self.lock();
        self.end_expired_grant(&mut table, now);
        let held = table.held.len();
        table.replace_grant(grant, now + self.stop_time);
        if table.held.len() < held {
            drop(table);
            self.revoked.notify_waiters();
        }
    }

    /// Returns until when a handover must wait for the guards, or `None` if it can proceed.
    pub(super) fn blocks_until(&self, handover: Handover, now: Instant) -> Option<Instant> {
        let mut table = self.lock();
        let moving = table.lost.values().filter(|lost| self.includes(handover, lost.key));
        let until = moving.map(|lost| lost.deadline).max().filter(|until| now < *until);
        table.is_driver_waiting |= until.is_some();
        until
    }

    fn includes(&self, handover: Handover, key: KeyHash) -> bool {
        match handover {
            Handover::To(claim) => key.score(claim.hash_seed) >= key.score(self.hash_seed),
            Handover::All => true,
        }
    }

    /// Marks all guards as lost once the grant has expired, so that a late renewal cannot revive
    /// them.
    fn end_expired_grant(&self, table: &mut Table, now: Instant) {
        if let Some(Grant { until, .. }) = table.grant
            && until <= now
        {
            table.replace_grant(None, until + self.stop_time);
        }
    }
}

impl Table {
    /// Replaces the grant, and gives the guards that this loses time until `deadline`.
    fn replace_grant(&mut self, grant: Option<Grant>, deadline: Instant) {
        let old = std::mem::replace(&mut self.grant, grant);
        if let (Some(old), Some(new)) = (&old, &self.grant)
            && old.right == new.right
        {
            return;
        }
        for (id, key) in std::mem::take(&mut self.held) {
            if self.grant.as_ref().is_some_and(|grant| is_owned(key, grant)) {
                self.held.insert(id, key);
            } else {
                self.lost.insert(id, LostKey { key, deadline });
            }
        }
    }
}

fn is_owned(key: KeyHash, grant: &Grant) -> bool {
    matches!(Winner::of(key, &grant.right), Some(Winner::ThisInstance))
}
