//! What a node has found at one seed address, and what that means for its readiness.

use std::net::SocketAddr;

use crate::context::Context;
use crate::membership::LocalMember;
use crate::{Config, Greeting, NodeState, NotReady, SeedPort};

/// What this node has found at a seed address.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Finding {
    pub(super) dial: Dial,
    /// None until the address has been probed.
    pub(super) port: Option<SeedPort>,
}

/// How the last dial of a seed has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Dial {
    #[default]
    Pending,
    /// No dial was needed, because a member has this address.
    Member,
    /// A member has answered, perhaps behind a virtual address.
    Answered,
    Refused,
    /// The wanted node has not answered.
    Unanswered,
}

/// What a seed means for a node that wants to become ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Untried,
    /// The seed leads to a member, or did when it was last tried.
    Member,
    /// Nothing answers there, which a broken network would explain too.
    Silent,
    /// No node runs there, or one that has no better claim to be the cluster.
    Harmless,
    Rejects(NotReady),
}

impl Finding {
    /// Returns whether a ready node has ignored the handshake.
    pub(super) fn is_ignored_by_ready_node(self) -> bool {
        self.dial == Dial::Unanswered && self.port == Some(SeedPort::Node(Greeting::Ready))
    }

    pub(super) fn verdict(self, addr: SocketAddr, config: &Config, local: &LocalMember) -> Verdict {
        let greeting = match (self.dial, self.port) {
            (Dial::Member | Dial::Answered, _) => return Verdict::Member,
            (Dial::Refused, _) => return Verdict::Rejects(NotReady::Refused),
            (Dial::Pending, _) | (Dial::Unanswered, None) => return Verdict::Untried,
            (Dial::Unanswered, Some(SeedPort::Node(greeting))) => greeting,
            (Dial::Unanswered, Some(SeedPort::Closed)) => return Verdict::Harmless,
            (Dial::Unanswered, Some(SeedPort::Silent)) => {
                // The seed's name may list an address of this host that the node has not bound.
                let is_this_host = config.addresses.contains(&addr.ip()) && has_port(local, addr);
                return if is_this_host { Verdict::Harmless } else { Verdict::Silent };
            }
        };
        // Of two nodes that ignore each other, the one with the lower address goes first.
        let is_lower = local.endpoints.of_family(addr).is_none_or(|own| addr < own);
        match greeting {
            Greeting::Ready => Verdict::Rejects(NotReady::SeedIgnoresNode(addr)),
            Greeting::Starting if is_lower => Verdict::Rejects(NotReady::SeedIgnoresNode(addr)),
            Greeting::Starting | Greeting::Stuck => Verdict::Harmless,
        }
    }
}

pub(super) fn has_port(local: &LocalMember, addr: SocketAddr) -> bool {
    local.endpoints.all().any(|own| own.port() == addr.port())
}

/// Returns whether this node has yet to find its cluster.
pub(super) fn is_searching(cx: &Context<'_>) -> bool {
    cx.members.up() == 0 || cx.config.require_seeds && cx.local.state == NodeState::Joining
}
