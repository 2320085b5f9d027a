//! Registers the services of this node. Dropping a [`Registration`] deregisters its service.

use std::sync::{Arc, Weak};

use chisme_proto::{RecordEdit, Service, ServiceStatus};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::oneshot;

use super::handle::{Channels, Cluster, Stopped};
use super::record::ChangeError;
use crate::driver::Request;
use crate::driver::service_guards::GuardId;

/// Service registration. A service is identified by its [id](Service::id), which defaults to its
/// name.
impl Cluster {
    /// Registers a service until the returned guard is dropped.
    ///
    /// Not cancel safe: dropping the future deregisters the service, but peers may already have
    /// seen it.
    ///
    /// ```no_run
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::ChangeError> {
    /// use chisme::{Service, ServiceStatus};
    ///
    /// let billing = Service::new("billing", 8080).version("2.3").status(ServiceStatus::Starting);
    /// let registration = cluster.register(billing).await?;
    /// // ... when it can take work:
    /// registration.set_status(ServiceStatus::Running).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ChangeError`], for example if this node has already registered a service with this id.
    pub async fn register(&self, service: Service) -> Result<Registration, ChangeError> {
        // Create the guard before sending the request: if the caller drops this future, the guard
        // deregisters the service.
        let registration = Registration::new(Arc::downgrade(self.channels()), service.id.clone());
        self.edit_as(Some(registration.guard), RecordEdit::Register(service)).await?;
        Ok(registration)
    }

    /// Changes the status of a service of this node.
    ///
    /// Not cancel safe: the change may be made anyway.
    ///
    /// # Errors
    /// [`ChangeError`] if the service is not registered.
    pub async fn set_status(&self, id: &str, status: ServiceStatus) -> Result<(), ChangeError> {
        self.edit_record(RecordEdit::SetStatus { name: id.to_owned(), status }).await
    }

    /// Marks a service as draining: it receives no new work, and can finish the work in progress.
    ///
    /// Not cancel safe: the change may be made anyway.
    ///
    /// # Errors
    /// [`ChangeError`] if the service is not registered.
    pub async fn drain(&self, id: &str) -> Result<(), ChangeError> {
        self.set_status(id, ServiceStatus::Draining).await
    }

    /// Deregisters a local service, even if another part of the program holds its [`Registration`].
    ///
    /// Not cancel safe: the change may be made anyway.
    ///
    /// # Errors
    /// [`ChangeError`] if the service is not registered.
    pub async fn deregister(&self, id: &str) -> Result<(), ChangeError> {
        self.edit_record(RecordEdit::Deregister(id.to_owned())).await
    }
}

/// A guard for a registered service. Dropping it deregisters the service.
///
/// The drop has no effect if the service was already deregistered or replaced, even if a new
/// service now has the same name.
///
/// The guard does not keep the node running; a [`Cluster`] handle does.
#[derive(Debug)]
#[must_use = "the service is deregistered when this is dropped"]
pub struct Registration {
    channels: Weak<Channels>,
    id: String,
    guard: GuardId,
    kept: bool,
}

impl Registration {
    fn new(channels: Weak<Channels>, id: String) -> Self {
        Self { channels, id, guard: GuardId::new(), kept: false }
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
    /// [`ChangeError`] if the service was deregistered or replaced in another way, or if the node
    /// has stopped.
    pub async fn set_status(&self, status: ServiceStatus) -> Result<(), ChangeError> {
        self.edit(RecordEdit::SetStatus { name: self.id.clone(), status }).await
    }

    /// Updates the service's details, such as its metadata or weight. The id stays the same.
    ///
    /// Not cancel safe: the change may be made anyway.
    ///
    /// # Errors
    /// As [`set_status`](Self::set_status), or if the new service is invalid.
    pub async fn update(&self, service: Service) -> Result<(), ChangeError> {
        self.edit(RecordEdit::Put(service.id(&self.id))).await
    }

    async fn edit(&self, edit: RecordEdit) -> Result<(), ChangeError> {
        let (answer, result) = oneshot::channel();
        let channels = self.channels.upgrade().ok_or(Stopped)?;
        let request = Request::EditRecord { edit, guard: Some(self.guard), answer: Some(answer) };
        channels.requests.send(request).await.map_err(|_| Stopped)?;
        drop(channels);
        Ok(result.await.map_err(|_| Stopped)??)
    }

    /// Marks the service as draining: it receives no new work, and can finish the work in progress.
    ///
    /// Not cancel safe: the change may be made anyway.
    ///
    /// # Errors
    /// As [`set_status`](Self::set_status).
    pub async fn drain(&self) -> Result<(), ChangeError> {
        self.set_status(ServiceStatus::Draining).await
    }

    /// Keeps the service registered until the node stops or
    /// [`Cluster::deregister`] is called.
    pub fn keep(mut self) {
        self.kept = true;
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if self.kept {
            return;
        }
        let Some(channels) = self.channels.upgrade() else { return };
        let edit = RecordEdit::Deregister(std::mem::take(&mut self.id));
        let request = Request::EditRecord { edit, guard: Some(self.guard), answer: None };
        if let Err(TrySendError::Full(request)) = channels.requests.try_send(request) {
            let requests = channels.requests.clone();
            // The request queue is full, and `drop` must not block: send the request in the
            // background. If the node stops first, there is nothing left to deregister.
            match tokio::runtime::Handle::try_current() {
                Ok(runtime) => drop(runtime.spawn(async move { requests.send(request).await })),
                Err(_) => drop(std::thread::spawn(move || _ = requests.blocking_send(request))),
            }
        }
    }
}
