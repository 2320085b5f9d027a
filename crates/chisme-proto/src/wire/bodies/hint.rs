//! The body of Hint, which tells all members that the path to one member is worth testing.

use bincode::{BorrowDecode, Encode};

use crate::types::ShortId;

/// What some node has found on its own path to `member`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Hint {
    pub(crate) member: ShortId,
    pub(crate) finding: Finding,
}

/// The result of a count or of an address test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum Finding {
    /// The member is no longer lossy.
    Fine,
    Lossy,
    Unreachable,
}
