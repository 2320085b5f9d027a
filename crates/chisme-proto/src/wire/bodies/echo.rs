//! The bodies of Echo, EchoReply and Introduce, which find and validate the address of a member.

use std::net::SocketAddr;

use bincode::{BorrowDecode, Encode};

use crate::types::{Incarnation, Status};
use crate::{Endpoints, MemberState, NodeName};

/// Matches an EchoReply to its Echo.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Token(pub(crate) u64);

/// Checks that a process is reachable at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Echo {
    pub(crate) token: Token,
    /// The destination address, which tells the receiver which of its addresses is reachable.
    pub(crate) to: Option<SocketAddr>,
    pub(crate) receiver: ReceiverStatus,
}

/// What the sender of an [`Echo`] believes about its receiver, so that the receiver can refute it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum ReceiverStatus {
    /// The sender has nothing against the receiver.
    Unaccused,
    /// The receiver is suspect or down in this incarnation.
    Accused(Incarnation),
    Left,
}

impl From<Status> for ReceiverStatus {
    fn from(status: Status) -> Self {
        match status.state {
            MemberState::Alive => Self::Unaccused,
            MemberState::Suspect | MemberState::Down => Self::Accused(status.incarnation),
            MemberState::Left => Self::Left,
        }
    }
}

/// Answers an [`Echo`]. The incarnation in the reply's Sender section refutes any suspicion in the
/// Echo.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct EchoReply {
    pub(crate) token: Token,
}

impl From<Token> for Echo {
    fn from(token: Token) -> Self {
        Self { token, to: None, receiver: ReceiverStatus::Unaccused }
    }
}

/// Shares an address at which the sender can reach a member, but which that member doesn't
/// advertise.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Introduction {
    pub(crate) name: NodeName,
    pub(crate) endpoints: Endpoints,
}
