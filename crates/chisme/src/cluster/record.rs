//! Reads and edits the record of this node, which holds its tags and services.

use std::sync::Arc;

use chisme_proto::{Record, RecordEdit, RecordError};
use tokio::sync::oneshot;

use super::handle::{Cluster, Stopped};
use crate::driver::Request;
use crate::driver::service_owners::GuardId;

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

    /// Applies any change to the tags and services of this node.
    ///
    /// # Errors
    /// [`ChangeError`] if the change is not valid. Nothing has changed then.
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
