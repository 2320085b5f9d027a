//! The bodies of Leaving and LeavingAck.

use bincode::{BorrowDecode, Encode};

use super::transfer::MAX_NUMBER;
use crate::types::NameHash;

/// What a member had published when it left. Each number is 0 if it never published.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct LastPublished {
    /// The number of its last message, so that subscribers can detect a gap.
    pub(crate) message: u64,
    /// The version of its last record.
    pub(crate) record: u64,
}

impl LastPublished {
    pub(super) const fn is_valid(self) -> bool {
        self.message < MAX_NUMBER && self.record < MAX_NUMBER
    }
}

/// Announces that the sender is leaving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Leaving {
    pub(crate) last: LastPublished,
    /// A member that does not answer the sender. If that member has left, the receiver says so.
    pub(crate) silent: Option<NameHash>,
}

/// Confirms a [`Leaving`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum LeavingAck {
    /// The sender stays, and needs nothing more from leaving members.
    Complete,
    /// The sender stays, and is still fetching the last record of a member that has left.
    Fetching,
    /// The sender is leaving, too.
    AlsoLeaving(LastPublished),
}
