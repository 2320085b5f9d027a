//! Registers the services of this node. Dropping a [`Registration`] deregisters its service.

use std::sync::{Arc, Weak};

use chisme_proto::{RecordEdit, Service, ServiceStatus};

use super::handle::{Channels, Cluster};
use crate::driver::Release;
use crate::driver::service_guards::GuardId;
use crate::error::{Error, Stopped};

/// # Registering services
///
/// A service is identified by its [id](Service::id), which defaults to its name.
impl Cluster {
    /// Registers a service until the returned guard is dropped.
    ///
    /// Not cancel safe: dropping the future deregisters the service, but peers may already have
    /// seen it.
    ///
    /// ```no_run
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::Error> {
    /// use chisme::{Service, ServiceStatus};
    ///
    /// let billing = Service::new("billing", 8080).with_status(ServiceStatus::Starting);
    /// let registration = cluster.register(billing).await?;
    /// // ... when it can take work:
    /// registration.set_status(ServiceStatus::Running).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`AlreadyExists`](crate::ErrorKind::AlreadyExists) if this node has a service with this id,
    /// or [`InvalidInput`](crate::ErrorKind::InvalidInput).
    pub async fn register(&self, service: Service) -> Result<Registration, Error> {
        // Create the guard before sending the request: if the caller drops this future, the guard
        // deregisters the service.
        let registration =
            Registration::new(Arc::downgrade(self.channels()), service.id().to_owned());
        registration.edit(RecordEdit::Register(service)).await?;
        Ok(registration)
    }
}

/// A guard for a registered service. Dropping it deregisters the service.
///
/// The guard does not keep the node running; a [`Cluster`] handle does.
#[derive(Debug)]
#[must_use = "the service is deregistered when this is dropped"]
pub struct Registration {
    channels: Weak<Channels>,
    id: String,
    guard: GuardId,
}

impl Registration {
    fn new(channels: Weak<Channels>, id: String) -> Self {
        Self { channels, id, guard: GuardId::new() }
    }

    /// Returns the [id](Service::id) of the service.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Changes the status of the service.
    ///
    /// Not cancel safe: the change may be made anyway.
    ///
    /// # Errors
    /// [`Stopped`](crate::ErrorKind::Stopped) if the node is leaving, or has stopped.
    pub async fn set_status(&self, status: ServiceStatus) -> Result<(), Error> {
        self.edit(RecordEdit::SetStatus { name: self.id.clone(), status }).await
    }

    /// Replaces the service's details, such as its metadata or weight. The id stays the same.
    ///
    /// The status is replaced too: to keep a service draining, set that status in `service`.
    ///
    /// Not cancel safe: the change may be made anyway.
    ///
    /// # Errors
    /// As [`set_status`](Self::set_status), or if the new service is invalid.
    pub async fn update(&self, service: Service) -> Result<(), Error> {
        self.edit(RecordEdit::Put(service.with_id(&self.id))).await
    }

    async fn edit(&self, edit: RecordEdit) -> Result<(), Error> {
        let channels = self.channels.upgrade().ok_or(Stopped)?;
        let result = channels.begin_edit(Some(self.guard), edit).await?;
        drop(channels);
        result.await.map_err(|_| Stopped)?.map_err(Error::of_record)
    }

    /// Marks the service as draining: it receives no new work, and can finish the work in progress.
    ///
    /// Not cancel safe: the change may be made anyway.
    ///
    /// # Errors
    /// As [`set_status`](Self::set_status).
    pub async fn drain(&self) -> Result<(), Error> {
        self.set_status(ServiceStatus::Draining).await
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let Some(channels) = self.channels.upgrade() else { return };
        _ = channels.releases.send(Release::Service(std::mem::take(&mut self.id), self.guard));
    }
}
