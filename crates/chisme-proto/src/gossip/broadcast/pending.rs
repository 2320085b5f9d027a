//! The queue of changes that have not been sent to this node's neighbours yet.

use std::collections::BTreeSet;

use crate::MemberState;
use crate::context::Context;
use crate::membership::Entry;
use crate::types::Index;
use crate::wire::Update;

/// The maximum length of `leaves`. Further leaves are queued in `changed`.
const MAX_LEAVES: usize = 256;

#[derive(Default)]
pub(super) struct PendingUpdates {
    /// Leave updates, captured when queued because the member may restart before they are sent.
    /// Neighbours that heard only of the new process would report the old process as down.
    leaves: Vec<Update>,
    /// Members with any other kind of change. Their status is read at send time.
    changed: BTreeSet<Index>,
}

impl PendingUpdates {
    pub(super) fn is_empty(&self) -> bool {
        self.leaves.is_empty() && self.changed.is_empty()
    }

    /// Queues an update about `member`.
    pub(super) fn add(&mut self, member: &Entry, cx: &Context<'_>) {
        if member.state() == MemberState::Left && self.leaves.len() < MAX_LEAVES {
            self.leaves.push(cx.members.update_about(member, cx.now));
        } else {
            self.changed.insert(member.id().index);
        }
    }

    /// Drains the queue into a list of updates, with leaves first.
    pub(super) fn take(&mut self, cx: &Context<'_>) -> Vec<Update> {
        let mut updates = std::mem::take(&mut self.leaves);
        updates.reserve(self.changed.len());
        for index in std::mem::take(&mut self.changed) {
            // Skip members that were removed from the table after being queued.
            if let Some(member) = cx.members.at(index) {
                updates.push(cx.members.update_about(member, cx.now));
            }
        }
        updates
    }
}
