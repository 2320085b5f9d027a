//! Per-seed dial and probe results, and how they affect this node's readiness.

use std::net::SocketAddr;

use crate::context::Context;
use crate::membership::LocalMember;
use crate::{Config, Greeting, NodeState, NotReady, SeedPort};

/// The dial and TCP probe results for one seed address.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Finding {
    pub(super) dial: Dial,
    /// The result of the TCP probe, or `None` if there is none yet.
    pub(super) port: Option<SeedPort>,
}

/// The outcome of the latest dial to a seed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Dial {
    #[default]
    Pending,
    /// No dial was needed, because a member has this address.
    Member,
    /// A member has answered, perhaps behind a virtual address.
    Answered,
    Refused,
    /// Nothing answered, or a node other than the expected one did.
    Unanswered,
}

/// How a seed affects this node's readiness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Untried,
    /// The seed leads to a member, or did when it was last tried.
    Member,
    /// Nothing answers at the address, so either the host or the network is down.
    Silent,
    /// The seed does not block readiness, because either no node is running there or the node there
    /// does not take precedence over this one.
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
                // Silence is expected if the seed resolves to a local address that this node has
                // not bound.
                let is_this_host = config.addresses.contains(&addr.ip()) && has_port(local, addr);
                return if is_this_host { Verdict::Harmless } else { Verdict::Silent };
            }
        };
        // Two starting nodes that ignore each other's handshakes must not wait for each other
        // forever. Break the tie by letting the node with the lower address become ready.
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
