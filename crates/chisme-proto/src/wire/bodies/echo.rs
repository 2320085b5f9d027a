//! The bodies of Echo, EchoReply and Introduce, which find and validate the address of a member.

use std::net::SocketAddr;

use bincode::{BorrowDecode, Encode};

use crate::types::Incarnation;
use crate::{Endpoints, NodeName};

/// Ties an EchoReply to its Echo.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Token(pub(crate) u64);

/// Asks a process whether it is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Echo {
    pub(crate) token: Token,
    /// The address to which it goes. So the receiver hears at which of its addresses it is reached.
    pub(crate) to: Option<SocketAddr>,
    /// The incarnation in which the process is suspect or down for the sender, or the highest one if it has left.
    pub(crate) to_exceed: Option<Incarnation>,
}

/// Answers an [`Echo`]. The incarnation of its sender refutes what the Echo has told.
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

/// Names an address at which a member answers the sender, although the member does not name it itself.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Introduction {
    pub(crate) name: NodeName,
    pub(crate) endpoints: Endpoints,
}
