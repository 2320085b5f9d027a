//! Key ownership: shards keys across the instances of a service, while a majority of them responds.

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::bound::{self, BOUND_KEY, BoundConflict, COUNTED_KEY, CoordinationError};
use super::quorum::{LEASE, Quorum, TICK};
use crate::view::latest;
use crate::{ChangeError, Cluster, Instance, Registration, Service, ServiceWatch, Stopped, select};

impl Cluster {
    /// Registers a service and shards keys across its running instances, with [`select::owner`].
    ///
    /// `max_instances` is the maximum number of members that can run the service at once, including
    /// extra ones during a rollout. An instance owns keys only while a majority of that number
    /// responds to it.
    ///
    /// ```no_run
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::CoordinationError> {
    /// let owners = cluster.own_keys(chisme::Service::new("carts", 8080), 5).await?;
    /// if owners.owns("customer-42") {
    ///     // Serve the request here.
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A task runs on the current runtime until the returned guard is dropped, which also
    /// deregisters the service.
    ///
    /// # Errors
    /// [`CoordinationError`] if `max_instances` is out of range, or as [`register`](Self::register).
    pub async fn own_keys(
        &self,
        service: Service,
        max_instances: usize,
    ) -> Result<Owners, CoordinationError> {
        let name = service.name.clone();
        let registration = self.register(bound::with_bound(service, max_instances)?).await?;
        let (sender, lease) = latest::channel(None);
        let mut task = JoinSet::new();
        task.spawn(keep_lease(self.clone(), name.clone(), registration.editor(), sender));
        Ok(Owners {
            cluster: self.clone(),
            instances: self.watch(&name),
            service: name,
            registration,
            lease,
            had_majority: false,
            _task: task,
        })
    }
}

/// Publishes the end of the lease, once it has lasted for a while. Until then, the other instances give up the keys of this
/// one, and this one learns of all others.
async fn keep_lease(
    cluster: Cluster,
    service: String,
    registration: Registration,
    lease: latest::Sender<Option<Instant>>,
) {
    let mut quorum = Quorum::new(cluster.clone(), service);
    let mut since = None;
    while cluster.snapshot().local().state.is_up() {
        let now = Instant::now();
        let end = quorum.update(&cluster.snapshot(), now);
        since = end.and(since.or(Some(now)));
        let is_settled = since.is_some_and(|since| now - since >= LEASE);
        lease.modify(|published| *published = end.filter(|_| is_settled));
        publish_count(&cluster, &registration, quorum.counted).await;
        sleep(TICK).await;
    }
}

/// Tells instances that start later of a number above the bound.
async fn publish_count(cluster: &Cluster, registration: &Registration, counted: usize) {
    let Some(service) = cluster.record().services.get(registration.id()).cloned() else { return };
    let published = service.metadata.get(COUNTED_KEY).or(service.metadata.get(BOUND_KEY));
    if published != Some(&counted.to_string()) {
        // If the record has no room, this instance still counts right.
        _ = registration.update(service.metadata(COUNTED_KEY, &counted.to_string())).await;
    }
}

/// Reports which keys this instance owns. Returned by [`Cluster::own_keys`]. Keeps the node
/// running.
///
/// An instance that starts or returns from a partition takes over its keys 2 s after it reaches a
/// majority. Until then, those keys have no owner. Two instances can own the same key while their
/// views differ. See the book's page "Guarantees".
#[derive(Debug)]
#[must_use = "the service is deregistered when this is dropped"]
pub struct Owners {
    cluster: Cluster,
    service: String,
    registration: Registration,
    lease: latest::Receiver<Option<Instant>>,
    /// What [`changed`](Self::changed) has seen last.
    instances: ServiceWatch,
    had_majority: bool,
    _task: JoinSet<()>,
}

impl Owners {
    /// Returns whether this instance owns a key. Does not block.
    pub fn owns(&self, key: impl AsRef<[u8]>) -> bool {
        let Some(owner) = self.owner(key) else { return false };
        owner.member.is_local && owner.service.id == self.registration.id()
    }

    /// Returns the instance that requests for this key should go to, or `None` if this instance has
    /// no majority or no instance is running.
    pub fn owner(&self, key: impl AsRef<[u8]>) -> Option<Instance> {
        let instances = self.cluster.snapshot().instances(&self.service);
        select::owner(&instances, key).filter(|_| self.has_majority()).cloned()
    }

    /// Returns whether a majority has been responding to this instance for at least 2 s.
    pub fn has_majority(&self) -> bool {
        self.lease.get().is_some_and(|end| Instant::now() < end)
    }

    /// Returns the misconfiguration of `max_instances`, if any. The node also logs it as a warning.
    pub fn conflict(&self) -> Option<BoundConflict> {
        bound::conflict(&bound::participants(&self.cluster.snapshot(), &self.service))
    }

    /// Waits until key ownership may have changed. The first call returns immediately. Cancel safe.
    ///
    /// # Errors
    /// [`Stopped`] if the node has stopped.
    pub async fn changed(&mut self) -> Result<(), Stopped> {
        loop {
            self.lease.get_and_mark();
            if self.has_majority() != self.had_majority {
                self.had_majority = !self.had_majority;
                return Ok(());
            }
            tokio::select! {
                biased;
                instances = self.instances.next() => return instances.map(drop).ok_or(Stopped),
                Ok(()) = self.lease.changed() => {}
            }
        }
    }

    /// Hands all keys over to the other instances.
    ///
    /// This instance still counts towards their majority and still tracks the owners, so it can
    /// transfer its data.
    ///
    /// # Errors
    /// As [`Registration::drain`].
    pub async fn drain(&self) -> Result<(), ChangeError> {
        self.registration.drain().await
    }
}
