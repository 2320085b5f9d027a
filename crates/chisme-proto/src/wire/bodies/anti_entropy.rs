//! The body of a Sync datagram: digests, buckets and pages of the member table.

use bincode::{BorrowDecode, Encode};

use super::transfer::MAX_NUMBER;
use crate::types::{BucketSet, NameHash, Progress, ShortDigests};
use crate::wire::Update;

/// The body of a Sync datagram.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum SyncBody {
    /// The digest of the sender's entire member table.
    Digest(u64),
    /// Per-bucket digests, and the maximum datagram size for replies.
    Buckets(Box<ShortDigests>, u16),
    Page(SyncPage),
    /// Requests the pages that follow the hash `above`, in datagrams of at most `longest` bytes.
    Next {
        buckets: BucketSet,
        above: NameHash,
        longest: u16,
    },
}

/// A page of the sender's member table, covering the members in `buckets` whose name hashes lie in
/// `(above, up_to]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct SyncPage {
    pub(crate) buckets: BucketSet,
    pub(crate) above: Option<NameHash>,
    pub(crate) up_to: NameHash,
    /// Whether `rows` lists every member the sender knows in this range. If so, any unlisted member
    /// in the range is unknown to the sender.
    pub(crate) complete: bool,
    /// Whether the sender waits for a `Next` request before sending more pages.
    pub(crate) waits_for_request: bool,
    pub(crate) rows: Vec<SyncRow>,
}

/// A member's status and publishing progress, as known to the sender.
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
    pub(super) fn is_valid(&self) -> bool {
        let Self::Page(page) = self else { return true };
        page.rows.iter().all(SyncRow::is_valid)
    }
}
