//! The service registry of the agent's node: registers services, and runs their leases and health checks.
//!
//! If a lease expires, the agent deregisters the service. If a check fails, the agent marks the service as failing.
//!
//! Several programs may register the same service on one port, for example two versions during an upgrade. The latest
//! registration applies until its lease ends.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Instant;

use chisme::{ChangeError, Cluster, Job, Record, RecordError, Service, ServiceStatus};
use chisme_proto::RecordEdit;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, watch};
use tokio::time::sleep_until;

use super::checks::published::PublishedPort;
use super::checks::schedule::{self, Verdict};
use super::holds::{Hold, Holds};
use super::store::{Store, StoredService};
use super::supervised_service::SupervisedService;
use super::timeout::within;
use crate::api::services::Offer;
use crate::config::settings::Settings;

/// The key in the metadata of a service that holds the reason why its check fails.
pub(crate) const FAILURE_KEY: &str = "check";

/// The services of the agent's node.
pub(crate) struct Registry {
    cluster: Cluster,
    /// Those with a lease or a check, by id. The others are only in the record of the node.
    supervised: Mutex<BTreeMap<String, SupervisedService>>,
    holds: parking_lot::Mutex<Holds>,
    store: parking_lot::Mutex<Store>,
    /// Where leases and checks run, whichever thread registers them.
    runtime: Handle,
}

/// Why a service is not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServiceError {
    /// Another program has the id.
    #[error(
        "{id} is already registered on this node, at port {port}: use --id to give the second instance another ID"
    )]
    Held {
        /// The id of the service.
        id: String,
        /// The port of the other program.
        port: u16,
    },
    /// The service was registered without a lease. If a program took it over, it would end with the program.
    #[error(
        "{0} is registered on this node without a lease, by the configuration file or a request: deregister it first"
    )]
    Permanent(String),
    /// The program has no lease of the service, or it is not the only one.
    #[error("{0} is not registered by this owner, or another program keeps it registered")]
    NotOnlyOwner(String),
    /// The service stands for a candidate in an election.
    #[error("{0} is reserved for leader election: use `chisme run --leader`")]
    Reserved(String),
    /// The node has rejected the change.
    #[error(transparent)]
    Change(#[from] ChangeError),
}

impl Registry {
    /// Returns the services of a node. Their leases and checks run on the current runtime. `store` is for the next start of
    /// the agent.
    pub(crate) fn new(cluster: Cluster, store: Store) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            supervised: Mutex::default(),
            holds: parking_lot::Mutex::default(),
            store: parking_lot::Mutex::new(store),
            runtime: Handle::current(),
        })
    }

    /// Saves what was set at run time, after a change of the tags.
    pub(crate) async fn save(&self) {
        self.save_with(&*self.supervised.lock().await);
    }

    fn save_with(&self, supervised: &BTreeMap<String, SupervisedService>) {
        let mut saved = BTreeMap::new();
        for (id, service) in supervised {
            saved.insert(id.clone(), service.saved());
        }
        let record = self.wanted_record();
        self.store.lock().save(&record, saved);
    }

    /// The runtime directory is at another place.
    pub(crate) fn move_store(&self, path: PathBuf) {
        self.store.lock().move_to(path);
    }

    /// Returns the file in which the services are saved. Empty if they are not saved.
    pub(crate) fn store_path(&self) -> PathBuf {
        self.store.lock().path().to_owned()
    }

    /// The configuration file was read again.
    pub(crate) async fn set_file(&self, settings: &Settings) {
        self.store.lock().set_file(settings);
        self.save().await;
    }

    /// Registers a service as it was before the agent has restarted. Each program has a new lease to renew. Does not save:
    /// the caller does so after the last service.
    pub(crate) async fn restore(
        self: &Arc<Self>,
        id: &str,
        saved: StoredService,
    ) -> Result<(), ChangeError> {
        let ttl = saved.offer.ttl;
        let offered_by = saved.owners.first().map_or("", String::as_str);
        let mut service = SupervisedService::new(id, saved.offer, offered_by);
        service.set_status(saved.status);
        service.has_worked = saved.has_worked;
        service.failure = saved.failure;
        for owner in &saved.owners {
            service.renew(owner, ttl);
        }
        let mut supervised = self.supervised.lock().await;
        self.supervise(id, service, &mut supervised).await
    }

    /// Registers a service, or replaces the one with this id. `owner` tells apart programs that offer the same service: it
    /// ends with the last of them.
    ///
    /// The service gets the status of the offer, so registering it again ends a drain. Only a program that renews its lease
    /// leaves the status as it is.
    ///
    /// # Errors
    /// [`ServiceError`] if the offer is invalid or too large, or if another program has registered the id. Nothing
    /// has changed then.
    pub(crate) async fn register(
        self: &Arc<Self>,
        id: &str,
        offer: Offer,
        owner: &str,
    ) -> Result<(), ServiceError> {
        refuse_candidate(id)?;
        refuse_candidate(offer.name.as_deref().unwrap_or(id))?;
        let mut supervised = self.supervised.lock().await;
        let is_registered = self.cluster.record().services.contains_key(id);
        let is_leased = supervised.get(id).is_some_and(|known| known.offer.ttl.is_some());
        if is_registered && !is_leased && offer.ttl.is_some() {
            return Err(ServiceError::Permanent(id.to_owned()));
        }
        let ttl = offer.ttl;
        let mut new = SupervisedService::new(id, offer, owner);
        // A service that runs stays so until the new check has spoken.
        new.has_worked = is_registered;
        if let Some(known) = supervised.get_mut(id) {
            if is_registered && (known.offer == new.offer || known.is_superseded(owner)) {
                if known.renew(owner, ttl) {
                    return Ok(());
                }
                // Its check goes on. Another program may have drained the service and died.
                known.set_status(new.offer.status);
                known.offered_by = new.offered_by;
                self.publish(known).await?;
                self.save_with(&supervised);
                return Ok(());
            }
            let port = known.offer.port;
            let is_same_place = port == new.offer.port && known.offer.address == new.offer.address;
            if is_leased && ttl.is_some() && !is_same_place {
                // Two programs with the same id would replace each other at each renewal.
                return Err(ServiceError::Held { id: id.to_owned(), port });
            }
            new.inherit(known);
        }
        new.renew(owner, ttl);
        self.supervise(id, new, &mut supervised).await?;
        self.save_with(&supervised);
        Ok(())
    }

    /// Registers a service with a check that is new in the configuration file, or has changed there. A status that a command
    /// has set stays, unless the file has changed the status.
    pub(crate) async fn register_from_file(
        self: &Arc<Self>,
        id: &str,
        offer: Offer,
    ) -> Result<(), ChangeError> {
        let mut supervised = self.supervised.lock().await;
        let present = self.cluster.record().services.get(id).map(|service| service.status);
        let mut new = SupervisedService::new(id, offer, "");
        // A service that runs stays so until the new check has spoken.
        new.has_worked = present.is_some();
        if let Some(known) = supervised.get(id) {
            if known.offer.status == new.offer.status {
                new.wanted.status = known.wanted.status;
                new.status_after_restart = known.status_after_restart;
            }
            new.inherit(known);
        } else if let Some(status @ (ServiceStatus::Draining | ServiceStatus::Paused)) = present {
            // It has had no check, and somebody has drained it.
            new.set_status(status);
        }
        self.supervise(id, new, &mut supervised).await?;
        self.save_with(&supervised);
        Ok(())
    }

    /// Publishes a service, and starts to look after it. Call [`SupervisedService::renew`] before if it has a lease.
    async fn supervise(
        self: &Arc<Self>,
        id: &str,
        mut new: SupervisedService,
        supervised: &mut BTreeMap<String, SupervisedService>,
    ) -> Result<(), ChangeError> {
        self.publish(&new).await?;
        supervised.remove(id);
        if new.offer.ttl.is_some() {
            let expiry = new.expiry.subscribe();
            new.tasks.spawn_on(expire(Arc::downgrade(self), id.to_owned(), expiry), &self.runtime);
        }
        if let Some(plan) = new.offer.check.clone() {
            let services = Arc::downgrade(self);
            let id = id.to_owned();
            let port = PublishedPort::new(self.cluster.clone(), new.wanted.clone());
            let checks = schedule::repeat(plan, Some(port), async move |result| {
                if let Some(services) = services.upgrade() {
                    services.publish_result(&id, result).await;
                }
            });
            new.tasks.spawn_on(checks, &self.runtime);
        }
        if !new.tasks.is_empty() {
            supervised.insert(id.to_owned(), new);
        }
        Ok(())
    }

    /// Changes the status of a service, for one with a check or a lease perhaps only until the agent restarts. With an `owner`,
    /// only if no other program keeps it registered.
    ///
    /// # Errors
    /// [`ServiceError`] if it is not registered, or if others have it.
    pub(crate) async fn set_status(
        &self,
        id: &str,
        status: ServiceStatus,
        until_restart: bool,
        owner: Option<&str>,
    ) -> Result<(), ServiceError> {
        refuse_candidate(id)?;
        let mut supervised = self.supervised.lock().await;
        let service = supervised.get_mut(id);
        if let Some(owner) = owner {
            let has_only = service.as_ref().is_some_and(|service| service.has_only(owner));
            if !has_only {
                return Err(ServiceError::NotOnlyOwner(id.to_owned()));
            }
        }
        match service {
            None => {
                let unknown = || ChangeError::from(RecordError::NotRegistered(id.to_owned()));
                let service = self.wanted_record().services.remove(id).ok_or_else(unknown)?;
                self.put(service.status(status), None).await?;
            }
            Some(service) => {
                service.wanted.status = status;
                if !until_restart {
                    service.status_after_restart = status;
                }
                self.publish(service).await?;
            }
        }
        self.save_with(&supervised);
        Ok(())
    }

    /// Applies the result of checks that run elsewhere to a service, or to all services if `id` is empty.
    pub(crate) async fn set_hold(&self, id: &str, hold: Option<Hold>) {
        let supervised = self.supervised.lock().await;
        let wanted = self.wanted_record();
        {
            let by_id = &mut self.holds.lock().by_id;
            by_id.retain(|known, _| known.is_empty() || wanted.services.contains_key(known));
            by_id.insert(id.to_owned(), hold);
        }
        for service in wanted.services.into_values() {
            if !id.is_empty() && service.id != id {
                continue;
            }
            let published = match supervised.get(&service.id) {
                Some(known) => self.publish(known).await,
                None => self.put(service, None).await,
            };
            if let Err(error) = published {
                tracing::warn!("cannot publish a health check result: {error}");
            }
        }
    }

    /// Returns whether [`set_hold`](Self::set_hold) was called for this service since its last deregistration.
    pub(crate) fn has_outside_checks(&self, id: &str) -> bool {
        self.holds.lock().by_id.contains_key(id)
    }

    /// Returns the record of the node as it would be without holds.
    fn wanted_record(&self) -> Record {
        let mut record = Record::clone(&self.cluster.record());
        // Candidates belong to their elections, and end with the agent.
        record.services.retain(|_, service| Job::name_of(service).is_none());
        let holds = self.holds.lock();
        for service in record.services.values_mut().filter(|service| holds.masks(service)) {
            service.status = ServiceStatus::Running;
            service.metadata.remove(FAILURE_KEY);
        }
        record
    }

    /// Deregisters a service. With an `owner`, it stays registered for the other programs that keep it.
    ///
    /// # Errors
    /// [`ServiceError`] if it is not registered, or only by others.
    pub(crate) async fn deregister(
        &self,
        id: &str,
        owner: Option<&str>,
    ) -> Result<(), ServiceError> {
        refuse_candidate(id)?;
        let mut supervised = self.supervised.lock().await;
        if let Some(owner) = owner {
            let service = match supervised.get_mut(id) {
                Some(service) if service.owners.contains_key(owner) => service,
                _ => return Err(ServiceError::NotOnlyOwner(id.to_owned())),
            };
            if !service.has_only(owner) {
                service.owners.remove(owner);
                return Ok(self.publish(service).await?);
            }
        }
        // `expire` calls this in one of these tasks, which are aborted when they are dropped: not before the change.
        let _ended = supervised.remove(id);
        self.cluster.deregister(id).await?;
        self.holds.lock().forget(id);
        self.save_with(&supervised);
        Ok(())
    }

    /// Ends the lease and the check of a service, which stays registered. Does not save: `set_file` does so at the end of the
    /// reload.
    pub(crate) async fn release(&self, id: &str) {
        self.supervised.lock().await.remove(id);
    }

    /// Publishes a change that the check has found: the service works now, or it fails.
    async fn publish_result(self: &Arc<Self>, id: &str, result: Verdict) {
        let mut supervised = self.supervised.lock().await;
        let Some(service) = supervised.get_mut(id) else { return };
        match &result {
            Ok(_) => tracing::info!("the service {id} is healthy"),
            Err(reason) if !service.has_worked => {
                tracing::info!("the service {id} has not passed its health check yet: {reason}");
            }
            Err(reason) => tracing::warn!("the service {id} failed its health check: {reason}"),
        }
        service.has_worked |= result.is_ok();
        service.this_offer_has_worked |= result.is_ok();
        if let Ok(address) = result {
            service.listens_at = address;
        }
        service.failure = result.err();
        if let Err(error) = self.publish(service).await {
            tracing::warn!("cannot publish the health check result: {error}");
        }
        if service.failure.is_some()
            && let Some(until) = service.earlier_version_until()
        {
            let services = Arc::downgrade(self);
            let id = id.to_owned();
            service.tasks.spawn(async move {
                sleep_until(until.into()).await;
                if let Some(services) = services.upgrade() {
                    services.publish_again(&id).await;
                }
            });
        }
        self.save_with(&supervised);
    }

    /// An earlier version of a service does not hide the failure of the present one any more.
    async fn publish_again(&self, id: &str) {
        let supervised = self.supervised.lock().await;
        if let Some(service) = supervised.get(id) {
            // If the node has stopped, nobody sees the service.
            _ = self.publish(service).await;
        }
    }

    /// Publishes a service, and why its check fails.
    async fn publish(&self, service: &SupervisedService) -> Result<(), ChangeError> {
        self.put(service.published(), service.failure().cloned()).await
    }

    async fn put(
        &self,
        mut published: Service,
        failure: Option<String>,
    ) -> Result<(), ChangeError> {
        let reason_of_hold = self.holds.lock().apply(&mut published);
        if let Some(failure) = failure.or(reason_of_hold) {
            let mut explained = published.clone();
            explained.metadata.insert(FAILURE_KEY.to_owned(), failure);
            if self.cluster.edit_record(RecordEdit::Put(explained)).await.is_ok() {
                return Ok(());
            }
            // The record may have no room for the reason. The status matters more.
        }
        self.cluster.edit_record(RecordEdit::Put(published)).await
    }
}

/// A change of a candidate's service would let a successor begin before the leader has stopped.
fn refuse_candidate(name: &str) -> Result<(), ServiceError> {
    match Job::name_of(&Service::new(name, 0)) {
        Some(_) => Err(ServiceError::Reserved(name.to_owned())),
        None => Ok(()),
    }
}

/// Deregisters a service when its last lease has expired.
async fn expire(services: Weak<Registry>, id: String, mut expiry: watch::Receiver<Instant>) {
    loop {
        let remaining = expiry.borrow_and_update().saturating_duration_since(Instant::now());
        if within(remaining, expiry.changed()).await.is_none() {
            break;
        }
    }
    if let Some(services) = services.upgrade() {
        tracing::warn!("the lease of the service {id} has expired: deregistering it");
        // It may be gone already.
        let _ = services.deregister(&id, None).await;
    }
}
