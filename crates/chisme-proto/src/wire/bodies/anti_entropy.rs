//! The body of a Sync datagram: digests, buckets and pages of the member table.

use bincode::{BorrowDecode, Encode};

use super::transfer::MAX_NUMBER;
use crate::types::{BucketSet, NameHash, Progress, ShortDigests};
use crate::wire::Update;

/// The content of a datagram of kind Sync.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum SyncBody {
    /// All that the sender knows, in one number.
    Digest(u64),
    /// A short digest for each bucket, and the length of the longest datagram that the sender wants in answer.
    Buckets(Box<ShortDigests>, u16),
    Page(SyncPage),
    /// "Go on above this one", and again the length of the longest datagram.
    Next {
        buckets: BucketSet,
        above: NameHash,
        longest: u16,
    },
}

/// Part of what the sender knows of some buckets, above one name hash and up to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct SyncPage {
    pub(crate) buckets: BucketSet,
    pub(crate) above: Option<NameHash>,
    pub(crate) up_to: NameHash,
    /// Whether that is all that the sender knows there, so that it lacks what is missing here.
    pub(crate) complete: bool,
    /// Whether the sender waits to be asked for what comes after it.
    pub(crate) waits_for_request: bool,
    pub(crate) rows: Vec<SyncRow>,
}

/// A member, and what it has published as far as the sender knows.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct SyncRow {
    pub(crate) update: Update,
    pub(crate) progress: Progress,
}

impl SyncRow {
    fn is_valid(&self) -> bool {
        let Progress { version, checkpoint } = self.progress;
        self.update.is_valid() && version.max(checkpoint) < MAX_NUMBER
    }
}

impl SyncBody {
    /// Returns whether every row is one that a member can have.
    pub(super) fn is_valid(&self) -> bool {
        let Self::Page(page) = self else { return true };
        page.rows.iter().all(SyncRow::is_valid)
    }
}
