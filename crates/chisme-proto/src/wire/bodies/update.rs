//! Updates about members, and the body of the Updates datagram that broadcasts them.

use std::time::Duration;

use bincode::{BorrowDecode, Encode};
use bytes::Buf;

use super::leave::LastPublished;
use crate::types::{Flags, Incarnation, NameHash, Status};
use crate::wire::{Malformed, decode_prefix, encode};
use crate::{DownCause, DownReason, Endpoints, MemberState, NodeName, Session};

/// The encoded size of the smallest update: `a@b` at an IPv4 address, with single-byte varints.
pub(crate) const MIN_UPDATE_LEN: usize = 22;

/// A member's identity and status, as gossiped between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Update {
    pub(crate) name: NodeName,
    pub(crate) endpoints: Endpoints,
    pub(crate) session: Session,
    pub(crate) incarnation: Incarnation,
    pub(crate) flags: Flags,
    pub(crate) state: UpdateState,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum UpdateState {
    Alive,
    Suspect,
    /// The member was declared failed. If `reported_by` is `None`, the update's sender detected the
    /// failure itself.
    Down(Box<DownCause>),
    Forgotten,
    Left(LastPublished),
}

impl Update {
    /// Creates an update with the given status. Use [`with_cause`](Self::with_cause) to add the
    /// cause to a `Down` update.
    pub(crate) fn new(
        name: NodeName,
        session: Session,
        endpoints: Endpoints,
        status: Status,
    ) -> Self {
        let state = match status.state {
            MemberState::Alive => UpdateState::Alive,
            MemberState::Suspect => UpdateState::Suspect,
            MemberState::Down if status.is_forgotten => UpdateState::Forgotten,
            MemberState::Down => {
                UpdateState::Down(Box::new(DownCause::new(DownReason::NoResponse, Duration::ZERO)))
            }
            MemberState::Left => UpdateState::Left(LastPublished::default()),
        };
        let flags = Flags::default();
        Self { name, endpoints, session, incarnation: status.incarnation, flags, state }
    }

    pub(crate) const fn with_flags(mut self, flags: Flags) -> Self {
        self.flags = flags;
        self
    }

    /// Sets the cause if this is a `Down` update.
    pub(crate) fn with_cause(mut self, cause: DownCause) -> Self {
        if let UpdateState::Down(known) = &mut self.state {
            **known = cause;
        }
        self
    }

    /// Sets what the member last published if this is a `Left` update.
    pub(crate) const fn with_last_published(mut self, last: LastPublished) -> Self {
        if let UpdateState::Left(known) = &mut self.state {
            *known = last;
        }
        self
    }

    /// Returns what the member last published if this is a `Left` update.
    pub(crate) const fn last_published(&self) -> Option<LastPublished> {
        match self.state {
            UpdateState::Left(last) => Some(last),
            _ => None,
        }
    }

    pub(crate) const fn status(&self) -> Status {
        match self.state {
            UpdateState::Alive => Status::new(MemberState::Alive, self.incarnation),
            UpdateState::Suspect => Status::new(MemberState::Suspect, self.incarnation),
            UpdateState::Down(_) => Status::new(MemberState::Down, self.incarnation),
            UpdateState::Forgotten => Status::forgotten(self.incarnation),
            UpdateState::Left(_) => Status::new(MemberState::Left, self.incarnation),
        }
    }

    pub(crate) fn cause(&self) -> Option<&DownCause> {
        match &self.state {
            UpdateState::Down(cause) => Some(cause),
            _ => None,
        }
    }

    pub(crate) fn hash(&self) -> NameHash {
        NameHash::of(&self.name)
    }

    /// Returns whether the endpoints are usable and the numbers are in range.
    pub(crate) fn is_valid(&self) -> bool {
        self.endpoints.are_usable() && self.last_published().is_none_or(LastPublished::is_valid)
    }
}

/// Parses the body of an Updates datagram, rejecting trailing bytes.
pub(crate) fn parse_updates(mut bytes: &[u8]) -> Result<Vec<Update>, Malformed> {
    let count = bytes.try_get_u16().map_err(|_| Malformed)?;
    let mut updates = Vec::with_capacity(usize::from(count).min(bytes.len() / MIN_UPDATE_LEN));
    for _ in 0..count {
        let (update, used): (Update, usize) = decode_prefix(bytes)?;
        if !update.is_valid() {
            return Err(Malformed);
        }
        updates.push(update);
        bytes = &bytes[used..];
    }
    if bytes.is_empty() { Ok(updates) } else { Err(Malformed) }
}

/// Writes the body of an Updates datagram.
pub(crate) fn write_updates(updates: &[Update]) -> Vec<u8> {
    let count = u16::try_from(updates.len()).expect("the updates fit a datagram");
    let mut bytes = count.to_be_bytes().to_vec();
    for update in updates {
        encode(update, &mut bytes);
    }
    bytes
}
