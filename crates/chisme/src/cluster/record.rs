//! Edits this node's record, which holds its tags and services.

use std::sync::PoisonError;

use chisme_proto::{RecordEdit, Tags};
use tokio::sync::{mpsc, oneshot};

use super::handle::{Channels, Cluster, PendingEdit};
use crate::driver::service_guards::GuardId;
use crate::driver::{Request, TagTurn};
use crate::error::{Error, Stopped};
use crate::view::latest;

/// # Tags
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
        let (room, turn) = self.channels().wait_for_tag_turn().await?;
        let mut tags = self.snapshot().local().tags().clone();
        edit(&mut tags);
        let (answer, result) = oneshot::channel();
        room.send(Request::SetTags { tags, answer, turn });
        self.channels()
            .unless_stopped(result)
            .await?
            .map_err(|_| Stopped)?
            .map_err(Error::of_record)
    }
}

impl Channels {
    /// Waits until no tag edit is in progress and the request queue has room.
    ///
    /// The node ends the turn, so a caller that is cancelled or whose runtime stalls holds up no
    /// other caller. An async mutex would stay with the stalled task.
    async fn wait_for_tag_turn(&self) -> Result<(mpsc::Permit<'_, Request>, TagTurn), Stopped> {
        loop {
            let room = self.requests.reserve().await?;
            let in_progress = match self.try_take_tag_turn() {
                Ok(turn) => return Ok((room, turn)),
                Err(in_progress) => in_progress,
            };
            drop(room);
            _ = self.unless_stopped(in_progress.changed()).await?;
        }
    }

    /// Waits for the node. A request that is sent into a reserved slot after the node has stopped
    /// is not dropped, so its channels stay open.
    async fn unless_stopped<T>(&self, wait: impl Future<Output = T>) -> Result<T, Stopped> {
        tokio::select! {
            biased;
            result = wait => Ok(result),
            () = self.requests.closed() => Err(Stopped),
        }
    }

    /// Takes the turn, or returns a channel that closes when the current turn ends.
    fn try_take_tag_turn(&self) -> Result<TagTurn, latest::Receiver<()>> {
        let mut last = self.last_tag_turn.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(in_progress) = last.as_ref().filter(|last| !last.is_closed()) {
            return Err(in_progress.clone());
        }
        let (turn, ended) = latest::channel(());
        *last = Some(ended);
        Ok(turn)
    }

    /// Passes an edit to the node, on behalf of a registration's `guard` if one is given.
    pub(crate) async fn begin_edit(
        &self,
        guard: Option<GuardId>,
        edit: RecordEdit,
    ) -> Result<PendingEdit, Stopped> {
        let (answer, result) = oneshot::channel();
        let request = Request::EditRecord { edit, guard, answer };
        self.requests.send(request).await?;
        Ok(result)
    }
}
