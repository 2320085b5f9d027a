//! The body of a Keys datagram: a step of a key rotation, or the report that answers it.

use bincode::{BorrowDecode, Encode};

use crate::{KeyId, KeyReport, RequestId, StretchedCookie};

/// The content of a datagram of kind Keys. It is always encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum KeysBody {
    /// Asks a member to change its keys. The member answers with its report.
    Change {
        request: RequestId,
        order: KeyOrder,
    },
    Report {
        request: RequestId,
        report: KeyReport,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum KeyOrder {
    /// Change nothing.
    Report,
    /// Open datagrams with the key of this cookie.
    Accept(StretchedCookie),
    /// Seal datagrams with it, too.
    Seal(StretchedCookie),
    Revoke(KeyId),
    /// Seal with the key of this cookie, and reject all others.
    Only(StretchedCookie),
}
