//! The body of a Keys datagram: a key rotation step, or the report sent in reply.

use bincode::{BorrowDecode, Encode};

use crate::{KeyId, KeyReport, RequestId, StretchedCookie};

/// The body of a Keys datagram.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum KeysBody {
    /// Asks a member to change its keys. The member replies with a `Report`.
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
    /// Report the current keys without changing them.
    Report,
    /// Accept incoming datagrams sealed with this cookie's key.
    Accept(StretchedCookie),
    /// Accept this cookie's key, and also seal outgoing datagrams with it.
    Seal(StretchedCookie),
    Revoke(KeyId),
    /// Seal with this cookie's key, and revoke all other keys.
    Only(StretchedCookie),
}
