//! Wraps the node that runs in a process, to attribute its panics and to let tests inject bugs.

use std::net::SocketAddr;

use chisme_proto::{
    Connectivity, Input, Instant, MemberView, Node, NodeName, NodeStatus, Output, Session, Usage,
};

use super::panics;

/// The node implementation that a process runs.
pub(crate) enum Member {
    Chisme(Box<Node>),
    /// A wrapped node with bugs injected by a test.
    #[cfg(test)]
    Faulty(Box<super::tests::FaultyNode>),
}

/// Forwards a call to the inner node and attributes any panic to that node.
macro_rules! either {
    ($member:expr, $node:ident => $call:expr) => {
        panics::node(|| match $member {
            Member::Chisme($node) => $call,
            #[cfg(test)]
            Member::Faulty($node) => $call,
        })
    };
}

impl Member {
    pub(crate) fn handle_input(&mut self, input: Input<'_>, now: Instant) {
        either!(self, node => node.handle_input(input, now));
    }

    pub(crate) fn accept_lifeline(&mut self, from: SocketAddr, bytes: &[u8], now: Instant) -> bool {
        match self {
            Member::Chisme(node) => {
                panics::node(|| node.accept_lifeline(from, bytes, now)).is_some()
            }
            #[cfg(test)]
            Member::Faulty(_) => false,
        }
    }

    pub(crate) fn greeting(&self) -> Option<chisme_proto::Greeting> {
        match self {
            Member::Chisme(node) => Some(node.greeting()),
            #[cfg(test)]
            Member::Faulty(_) => None,
        }
    }

    pub(crate) fn poll_output(&mut self) -> Option<Output> {
        either!(self, node => node.poll_output())
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        either!(self, node => node.poll_timeout())
    }

    pub(crate) fn local(&self) -> MemberView {
        either!(self, node => node.local())
    }

    pub(crate) fn session(&self) -> Session {
        either!(self, node => node.session())
    }

    pub(crate) fn members(&self) -> Vec<MemberView> {
        either!(self, node => node.members())
    }

    pub(crate) fn member(&self, name: &NodeName) -> Option<MemberView> {
        either!(self, node => node.member(name))
    }

    pub(crate) fn reach(&self) -> Connectivity {
        match self {
            Member::Chisme(node) => node.reach(),
            #[cfg(test)]
            Member::Faulty(_) => Connectivity::default(),
        }
    }

    pub(crate) fn status(&self) -> NodeStatus {
        either!(self, node => node.status())
    }

    /// Returns the usage of the first map or queue that exceeds its limit, if any.
    pub(crate) fn overfull(&self) -> Option<Usage> {
        match self {
            Member::Chisme(node) => node.usage().find(Usage::is_over),
            #[cfg(test)]
            Member::Faulty(node) => node.overfull(),
        }
    }
}
