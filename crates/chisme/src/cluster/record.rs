//! Edits this node's record, which holds its tags and services.

use chisme_proto::{RecordEdit, Tags};
use tokio::sync::oneshot;

use super::handle::{Channels, Cluster, PendingEdit};
use crate::driver::Request;
use crate::driver::service_guards::GuardId;
use crate::error::{Error, Stopped};

impl Cluster {
    /// Edits the tags of this node atomically: peers see all of the changes, or none.
    ///
    /// ```no_run
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::Error> {
    /// cluster.edit_tags(|tags| {
    ///     tags.insert("role", "primary");
    ///     tags.remove("follows");
    /// }).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Concurrent calls take turns, so `edit` sees the result of each earlier edit. The new tags
    /// are in the local snapshot when the call returns, and on other nodes within about a second.
    /// Changes within 50 ms are sent together. `edit` must not wait for another edit, which would
    /// deadlock.
    ///
    /// Not cancel safe: the change may be made anyway.
    ///
    /// # Errors
    /// [`InvalidInput`](crate::ErrorKind::InvalidInput) if a key is empty, is longer than 128 bytes
    /// or contains `=` or whitespace, or if the tags and services would exceed
    /// [`MAX_RECORD_BYTES`](crate::MAX_RECORD_BYTES). The tags are left unchanged.
    pub async fn edit_tags(&self, edit: impl FnOnce(&mut Tags)) -> Result<(), Error> {
        let mut in_progress = self.channels().tag_edit.lock().await;
        // Wait for the edit of a cancelled call, which this edit would otherwise undo.
        _ = finish(&mut in_progress).await;
        let mut tags = self.snapshot().local().tags().clone();
        edit(&mut tags);
        let edit = RecordEdit::SetTags(tags.to_map());
        *in_progress = Some(self.channels().begin_edit(None, edit).await?);
        finish(&mut in_progress).await
    }
}

/// Waits for the edit in progress, if there is one. Cancel safe.
async fn finish(in_progress: &mut Option<PendingEdit>) -> Result<(), Error> {
    let Some(edit) = in_progress else { return Ok(()) };
    let result = edit.await;
    *in_progress = None;
    result.map_err(|_| Stopped)?.map_err(Error::of_record)
}

impl Channels {
    /// Passes an edit to the node, on behalf of a registration's `guard` if one is given.
    pub(crate) async fn begin_edit(
        &self,
        guard: Option<GuardId>,
        edit: RecordEdit,
    ) -> Result<PendingEdit, Stopped> {
        let (answer, result) = oneshot::channel();
        let request = Request::EditRecord { edit, guard, answer };
        self.requests.send(request).await.map_err(|_| Stopped)?;
        Ok(result)
    }
}
