//! The bodies of Echo, EchoReply and Introduce, which find and validate the address of a member.

use std::net::SocketAddr;

use bincode::{BorrowDecode, Encode};

use crate::types::Incarnation;
use crate::{Endpoints, NodeName};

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
    /// The incarnation to refute if the sender considers the receiver suspect or down, or
    /// `Incarnation::MAX` if the sender believes that the receiver has left.
    pub(crate) to_exceed: Option<Incarnation>,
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
        Self { token, to: None, to_exceed: None }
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
