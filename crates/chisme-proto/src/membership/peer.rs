//! The authenticated sender of a datagram, which need not be a member.

use std::net::SocketAddr;

use crate::types::{LAST_INCARNATION, NameHash, Status};
use crate::wire::Sender;
use crate::{Endpoints, MemberState, Session};

/// An authenticated datagram's sender and source address.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) from: SocketAddr,
    pub(crate) hash: NameHash,
    pub(crate) session: Session,
    pub(crate) sender: Sender,
    /// Whether the datagram answers a recent request from this node. Such an answer proves that the
    /// datagram is fresh and that the sender can receive at its source address.
    pub(crate) is_proved: bool,
}

impl Peer {
    /// Returns the status that the datagram implies: alive, at the sender's incarnation.
    pub(crate) fn status(&self) -> Status {
        Status::new(MemberState::Alive, self.sender.incarnation.min(LAST_INCARNATION))
    }

    /// Returns the endpoints that the sender advertises, or else its source address.
    pub(crate) fn endpoints(&self) -> Endpoints {
        if self.sender.endpoints.is_empty() {
            Endpoints::one(self.from)
        } else {
            self.sender.endpoints
        }
    }
}
