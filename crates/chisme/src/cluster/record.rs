//! Reads and edits this node's record, which holds its tags and services.

use std::sync::Arc;

use chisme_proto::{Record, RecordEdit, RecordError};
use tokio::sync::oneshot;

use super::handle::{Cluster, Stopped};
use crate::driver::Request;
use crate::driver::service_guards::GuardId;

/// An error from changing tags or services. The change was not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// The service is not registered or is already registered, or the change exceeds a limit. The
    /// message has the details.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The node has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// Methods for this node's record, which consists of its tags and services.
///
/// A change is visible in the local snapshot when the call returns, and on other nodes within about
/// a second. Changes made within a 50 ms window are batched. A record is limited to 64 KiB
/// ([`MAX_RECORD_BYTES`](crate::MAX_RECORD_BYTES)).
impl Cluster {
    /// Returns the tags and services of this node.
    pub fn record(&self) -> Arc<Record> {
        Arc::clone(&self.snapshot().local().record)
    }

    /// Applies an arbitrary edit to this node's tags and services.
    ///
    /// # Errors
    /// [`ChangeError`] if the edit is invalid. The record is left unchanged.
    #[doc(hidden)]
    pub async fn edit_record(&self, edit: RecordEdit) -> Result<(), ChangeError> {
        self.edit_as(None, edit).await
    }

    pub(super) async fn edit_as(
        &self,
        guard: Option<GuardId>,
        edit: RecordEdit,
    ) -> Result<(), ChangeError> {
        let (answer, result) = oneshot::channel();
        self.request(Request::EditRecord { edit, guard, answer: Some(answer) }).await?;
        Ok(result.await.map_err(|_| Stopped)??)
    }
}
