//! Changing the tags and services of this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use chisme_proto::{Record, RecordEdit, RecordError, Service, ServiceStatus};
use tokio::sync::oneshot;

use crate::driver::Request;
use crate::driver::service_owners::GuardId;
use crate::{Cluster, Registration, Stopped};

/// Why a change of tags or services failed. Nothing has changed then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// The service is not registered or already is, or the change exceeds a limit. The text says
    /// which.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The node has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// Access to the tags and services of this node. A change is visible in this node's own snapshot
/// when the call returns, and on the other nodes within about a second. Changes within 50 ms are
/// sent together. All tags and services of a node may take 16 KiB
/// ([`MAX_RECORD_BYTES`](crate::MAX_RECORD_BYTES)).
impl Cluster {
    /// Returns the tags and services of this node.
    pub fn record(&self) -> Arc<Record> {
        Arc::clone(&self.snapshot().local().record)
    }

    /// Replaces all tags of this node.
    ///
    /// # Errors
    /// [`ChangeError`] if the change is not valid. Nothing has changed then.
    pub async fn set_tags<K: Into<String>, V: Into<String>>(
        &self,
        tags: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(), ChangeError> {
        self.edit_record(RecordEdit::SetTags(owned(tags))).await
    }

    /// Adds these tags, or changes their values. Other tags stay.
    ///
    /// ```no_run
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::ChangeError> {
    /// cluster.merge_tags([("zone", "eu-1"), ("rack", "b7")]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ChangeError`] if the change is not valid. Nothing has changed then.
    pub async fn merge_tags<K: Into<String>, V: Into<String>>(
        &self,
        tags: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(), ChangeError> {
        self.edit_record(RecordEdit::MergeTags(owned(tags))).await
    }

    /// Removes the tags with these keys. A key that does not exist is ignored.
    ///
    /// # Errors
    /// [`ChangeError::Stopped`].
    pub async fn remove_tags<K: Into<String>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<(), ChangeError> {
        let keys = keys.into_iter().map(Into::into).collect();
        self.edit_record(RecordEdit::RemoveTags(keys)).await
    }

    /// Registers a service until the returned guard is dropped.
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
    /// [`ChangeError`], for example if this node has already registered a service of this name.
    pub async fn register(&self, service: Service) -> Result<Registration, ChangeError> {
        // Create the guard before sending the request: if the caller drops this future, the guard
        // deregisters the service.
        let registration = Registration::new(Arc::downgrade(self.channels()), service.name.clone());
        self.edit_as(Some(registration.guard()), RecordEdit::Register(service)).await?;
        Ok(registration)
    }

    /// Changes the status of a service of this node.
    ///
    /// # Errors
    /// [`ChangeError`] if it is not registered.
    pub async fn set_status(&self, name: &str, status: ServiceStatus) -> Result<(), ChangeError> {
        self.edit_record(RecordEdit::SetStatus { name: name.to_owned(), status }).await
    }

    /// Sets the status of a service to draining: it gets no new work and finishes what it has.
    ///
    /// # Errors
    /// [`ChangeError`] if it is not registered.
    pub async fn drain(&self, name: &str) -> Result<(), ChangeError> {
        self.set_status(name, ServiceStatus::Draining).await
    }

    /// Deregisters a service of this node. It also works if another part of the program holds its
    /// [`Registration`].
    ///
    /// # Errors
    /// [`ChangeError`] if it is not registered.
    pub async fn deregister(&self, name: &str) -> Result<(), ChangeError> {
        self.edit_record(RecordEdit::Deregister(name.to_owned())).await
    }

    /// Applies any change to the tags and services of this node.
    ///
    /// # Errors
    /// [`ChangeError`] if the change is not valid. Nothing has changed then.
    pub async fn edit_record(&self, edit: RecordEdit) -> Result<(), ChangeError> {
        self.edit_as(None, edit).await
    }

    async fn edit_as(&self, guard: Option<GuardId>, edit: RecordEdit) -> Result<(), ChangeError> {
        let (answer, result) = oneshot::channel();
        self.request(Request::EditRecord { edit, guard, answer: Some(answer) }).await?;
        Ok(result.await.map_err(|_| Stopped)??)
    }
}

fn owned<K: Into<String>, V: Into<String>>(
    pairs: impl IntoIterator<Item = (K, V)>,
) -> BTreeMap<String, String> {
    pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect()
}
