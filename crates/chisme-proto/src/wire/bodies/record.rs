//! The body of a Record datagram: offers, fragments and requests for tags and services.

use std::ops::Range;

use bincode::{BorrowDecode, Encode};

use crate::types::NameHash;
use crate::{MAX_RECORD_BYTES, Session};

/// The longest record, or fragment of one, that travels in one piece: with it, the longest sender
/// and the envelope fill a datagram.
pub(crate) const FRAGMENT_BYTES: usize = 768;

/// The age of a record: the session, then the version, which grows within it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Stamp {
    pub(crate) session: Session,
    pub(crate) version: u64,
}

/// Returns which bytes of a record of `len` bytes are in fragment `index`; none behind its end.
pub(crate) fn fragment_range(len: u16, index: u8) -> Option<Range<usize>> {
    if index >= fragments(len) {
        return None;
    }
    let start = usize::from(index) * FRAGMENT_BYTES;
    let end = usize::from(len).min(start + FRAGMENT_BYTES);
    Some(start..end)
}

/// Returns in how many fragments a record of `len` bytes travels. It is at least one.
pub(crate) fn fragments(len: u16) -> u8 {
    u8::try_from(usize::from(len).div_ceil(FRAGMENT_BYTES).max(1)).expect("64 KiB are 86 fragments")
}

/// The key of a record: its owner and its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct RecordKey {
    pub(crate) hash: NameHash,
    pub(crate) stamp: Stamp,
}

/// A row: the key and the length of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct RecordRow {
    pub(crate) key: RecordKey,
    pub(crate) len: u16,
}

/// A fragment of a record; all of it, if it is short.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct RecordPart {
    pub(crate) row: RecordRow,
    pub(crate) index: u8,
    pub(crate) bytes: Box<[u8]>,
}

impl RecordPart {
    /// Returns whether a record of this length has such a fragment.
    fn is_valid(&self) -> bool {
        usize::from(self.row.len) <= MAX_RECORD_BYTES && self.index < fragments(self.row.len)
    }
}

/// "Send me these fragments": one bit for each, the lowest for the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct RecordRequest {
    pub(crate) key: RecordKey,
    pub(crate) missing: u32,
}

/// The content of a datagram of kind Record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct RecordBody {
    /// New records that do not fit a datagram.
    pub(crate) offers: Vec<RecordRow>,
    pub(crate) parts: Vec<RecordPart>,
    pub(crate) requests: Vec<RecordRequest>,
}

impl RecordBody {
    pub(crate) fn is_valid(&self) -> bool {
        self.offers.iter().all(|row| usize::from(row.len) <= MAX_RECORD_BYTES)
            && self.parts.iter().all(RecordPart::is_valid)
    }
}
