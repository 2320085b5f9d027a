//! The queue of changes that have not been sent to this node's neighbours yet.

use std::collections::BTreeSet;

use crate::MemberState;
use crate::context::Context;
use crate::membership::Entry;
use crate::types::Index;
use crate::wire::Update;

/// The limit of leaves that wait as updates of their own. Further ones wait like other changes.
const MAX_LEAVES: usize = 256;

#[derive(Default)]
pub(super) struct PendingUpdates {
    /// A member may restart before this node has forwarded its leave. If the neighbours heard only of the new process, they
    /// would report the old one as down.
    leaves: Vec<Update>,
    /// The members with another change. The neighbours get the status that these have then.
    changed: BTreeSet<Index>,
}

impl PendingUpdates {
    pub(super) fn is_empty(&self) -> bool {
        self.leaves.is_empty() && self.changed.is_empty()
    }

    /// Notes that the status of a member has changed.
    pub(super) fn add(&mut self, member: &Entry, cx: &Context<'_>) {
        if member.state() == MemberState::Left && self.leaves.len() < MAX_LEAVES {
            self.leaves.push(cx.members.update_about(member, cx.now));
        } else {
            self.changed.insert(member.id().index);
        }
    }

    /// Takes all changes as updates, the leaves first.
    pub(super) fn take(&mut self, cx: &Context<'_>) -> Vec<Update> {
        let mut updates = std::mem::take(&mut self.leaves);
        updates.reserve(self.changed.len());
        for index in std::mem::take(&mut self.changed) {
            // It may have been forgotten since.
            if let Some(member) = cx.members.at(index) {
                updates.push(cx.members.update_about(member, cx.now));
            }
        }
        updates
    }
}
