//! The state of one service with a lease or a health check: its owners, their leases, and the status to publish.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use chisme::{Service, ServiceStatus};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::store::StoredService;
use crate::api::services::Offer;

/// A longer lease means this one. Later moments have no number.
const MAX_LEASE: Duration = Duration::from_secs(365 * 24 * 3600);

/// The maximum number of programs that keep one service registered. Further ones cannot drain or deregister it.
const MAX_OWNERS: usize = 16;

/// A service with a lease or a check.
pub(super) struct SupervisedService {
    pub(super) offer: Offer,
    /// The service as its owner wants it.
    pub(super) wanted: Service,
    /// The status that its owner wants when the agent has restarted.
    pub(super) status_after_restart: ServiceStatus,
    /// Whether the service has worked since the registration, perhaps before this offer was made.
    pub(super) has_worked: bool,
    /// Why the checks have taken the service out.
    pub(super) failure: Option<String>,
    /// The address to publish, if the check has found the service only there.
    pub(super) listens_at: Option<IpAddr>,
    /// Whether the check has succeeded since this offer was made.
    pub(super) this_offer_has_worked: bool,
    /// The programs that keep it registered, and when the lease of each expires.
    pub(super) owners: BTreeMap<String, Instant>,
    /// The program that has made this offer.
    pub(super) offered_by: String,
    /// When the last lease expires.
    pub(super) expiry: watch::Sender<Instant>,
    /// Dropping it ends the tasks.
    pub(super) tasks: JoinSet<()>,
}

impl SupervisedService {
    /// Returns a service that no check has tried yet, and that no lease keeps.
    pub(super) fn new(name: &str, offer: Offer, owner: &str) -> Self {
        Self {
            wanted: offer.service(name),
            status_after_restart: offer.status,
            offer,
            has_worked: false,
            failure: None,
            listens_at: None,
            this_offer_has_worked: false,
            owners: BTreeMap::new(),
            offered_by: owner.to_owned(),
            expiry: watch::Sender::new(Instant::now()),
            tasks: JoinSet::new(),
        }
    }

    pub(super) fn set_status(&mut self, status: ServiceStatus) {
        self.wanted.status = status;
        self.status_after_restart = status;
    }

    /// Takes over what is known of the service that this one replaces.
    pub(super) fn inherit(&mut self, replaced: &Self) {
        if self.offer.ttl.is_some() {
            self.owners.clone_from(&replaced.owners);
        }
        if replaced.offer.check.is_none() {
            return;
        }
        self.has_worked = replaced.has_worked;
        if self.offer.check.is_some() {
            self.failure.clone_from(&replaced.failure);
            self.listens_at = replaced.listens_at.filter(|_| self.offer.address.is_empty());
        }
    }

    /// Renews the lease of a program. Returns whether it had one.
    pub(super) fn renew(&mut self, owner: &str, ttl: Option<Duration>) -> bool {
        let now = Instant::now();
        self.owners.retain(|_, expiry| *expiry > now);
        let is_known = self.owners.contains_key(owner);
        if let Some(ttl) = ttl {
            let expiry = now + ttl.min(MAX_LEASE);
            self.expiry.send_modify(|last| *last = expiry.max(*last));
            if is_known || self.owners.len() < MAX_OWNERS {
                self.owners.insert(owner.to_owned(), expiry);
            }
        }
        is_known
    }

    /// Returns whether this program only renews its lease, because another one has registered the service later.
    pub(super) fn is_superseded(&self, owner: &str) -> bool {
        self.offered_by != owner && self.has_lease(owner) && self.has_lease(&self.offered_by)
    }

    fn has_lease(&self, owner: &str) -> bool {
        self.owners.get(owner).is_some_and(|expiry| *expiry > Instant::now())
    }

    /// Returns whether this program keeps the service registered, and no other one does. Its own lease may have expired.
    pub(super) fn has_only(&self, owner: &str) -> bool {
        for other in self.owners.keys() {
            if other != owner && self.has_lease(other) {
                return false;
            }
        }
        self.owners.contains_key(owner)
    }

    /// Describes the service for the next start of the agent.
    pub(super) fn saved(&self) -> StoredService {
        let mut owners: Vec<String> = self.owners.keys().cloned().collect();
        // The one that has made the offer comes first.
        owners.sort_by_key(|owner| *owner != self.offered_by);
        StoredService {
            offer: self.offer.clone(),
            status: self.status_after_restart,
            has_worked: self.has_worked,
            failure: self.failure.clone(),
            owners,
        }
    }

    /// Returns why the service does not work. None if it works, or if an earlier version may still do its work.
    pub(super) fn failure(&self) -> Option<&String> {
        if self.earlier_version_until().is_some() {
            return None;
        }
        self.failure.as_ref()
    }

    /// As long as this offer has never worked, an earlier version may still answer. Returns when the lease of that one ends.
    pub(super) fn earlier_version_until(&self) -> Option<Instant> {
        if !self.has_worked || self.this_offer_has_worked {
            return None;
        }
        let mut last = None;
        for (owner, expiry) in &self.owners {
            if *owner != self.offered_by && *expiry > Instant::now() {
                last = last.max(Some(*expiry));
            }
        }
        last
    }

    /// Returns the service as the other members see it, without the reason for a failure.
    pub(super) fn published(&self) -> Service {
        let mut service = self.wanted.clone();
        if let Some(ip) = self.listens_at {
            service.address = ip.to_string();
        }
        // Only if the owner wants the service to run, the check decides its status.
        if self.offer.check.is_none() || service.status != ServiceStatus::Running {
            return service;
        }
        if !self.has_worked {
            service.status = ServiceStatus::Starting;
        } else if self.failure().is_some() {
            service.status = ServiceStatus::Failing;
        }
        service
    }
}
