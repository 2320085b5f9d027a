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
    /// Rows that cover no range of names: what a page has lacked or got wrong, and members that a
    /// user has removed.
    Rows(Vec<SyncRow>),
    /// Asks what the receiver knows about `member`, in datagrams of at most `longest` bytes.
    Query {
        member: NameHash,
        longest: u16,
    },
    /// Answers a `Query` with the page of the smallest bucket that contains its member.
    QueryPage(SyncPage),
}

/// A page of the sender's member table. It lists every member in `buckets` whose name hash lies in
/// `(above, up_to]`, so the sender does not know any other member in that range.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct SyncPage {
    pub(crate) buckets: BucketSet,
    pub(crate) above: Option<NameHash>,
    pub(crate) up_to: NameHash,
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
    /// Returns the rows that the body carries, if any.
    pub(crate) fn rows(&self) -> &[SyncRow] {
        match self {
            Self::Page(page) | Self::QueryPage(page) => &page.rows,
            Self::Rows(rows) => rows,
            Self::Digest(_) | Self::Buckets(..) | Self::Next { .. } | Self::Query { .. } => &[],
        }
    }

    pub(super) fn is_valid(&self) -> bool {
        self.rows().iter().all(SyncRow::is_valid)
    }
}
