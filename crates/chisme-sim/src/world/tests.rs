//! A deliberately buggy node, for testing the invariant checks.

use std::collections::VecDeque;
use std::sync::Arc;

use chisme_proto::{
    Input, Instant, MemberView, NodeName, NodeStatus, Output, Record, Session, Usage,
};

use super::{Member, World};

/// Wraps a node and injects bugs into its behaviour.
#[derive(Default)]
pub(crate) struct FaultyNode {
    pub(crate) node: Option<Member>,
    /// Fabricated outputs, returned ahead of the inner node's outputs.
    pub(crate) forged_outputs: VecDeque<Output>,
    /// An offset added to the `outputs_dropped` counter.
    pub(crate) dropped: u64,
    /// The name of a map or queue to report as over its limit.
    pub(crate) overfills: Option<&'static str>,
    /// A record that the node reports as its own but never sends to its peers.
    pub(crate) unpublished_record: Option<Record>,
    /// Whether `poll_timeout` always returns an expired deadline.
    pub(crate) is_always_due: bool,
    /// The name of the method that should panic.
    pub(crate) breaks_in: &'static str,
    /// The bug to exhibit once the node has rejected a datagram.
    pub(crate) on_rejection: Flaw,
    rejected: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Flaw {
    #[default]
    None,
    /// Omits one member from the member list.
    Members,
    /// Overstates the live member count by one.
    Count,
}

impl FaultyNode {
    fn node(&self) -> &Member {
        self.node.as_ref().expect("the inner node is set")
    }

    fn read(&self, method: &str) -> &Member {
        assert!(method != self.breaks_in, "{method} is upside down");
        self.node()
    }

    fn has(&self, harm: Flaw) -> bool {
        self.rejected && self.on_rejection == harm
    }

    pub(crate) fn handle_input(&mut self, input: Input<'_>, now: Instant) {
        let rejections = |node: &Member| -> u64 {
            node.status().counters.rejections().map(|(_, count)| count).sum()
        };
        let before = rejections(self.node());
        self.node.as_mut().expect("the inner node is set").handle_input(input, now);
        self.rejected |= rejections(self.node()) > before;
    }

    pub(crate) fn poll_output(&mut self) -> Option<Output> {
        self.forged_outputs.pop_front().or_else(|| self.node.as_mut()?.poll_output())
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        if self.is_always_due { Some(Instant::default()) } else { self.node().poll_timeout() }
    }

    pub(crate) fn local(&self) -> MemberView {
        let mut local = self.read("local").local();
        if let Some(record) = &self.unpublished_record {
            local.record = Arc::new(record.clone());
        }
        local
    }

    pub(crate) fn session(&self) -> Session {
        self.read("session").session()
    }

    pub(crate) fn members(&self) -> Vec<MemberView> {
        self.read("members").members().split_off(usize::from(self.has(Flaw::Members)))
    }

    pub(crate) fn member(&self, name: &NodeName) -> Option<MemberView> {
        self.read("member").member(name)
    }

    pub(crate) fn status(&self) -> NodeStatus {
        let mut status = self.read("status").status();
        status.counters.outputs_dropped += self.dropped;
        status.live += usize::from(self.has(Flaw::Count));
        status
    }

    pub(crate) fn overfull(&self) -> Option<Usage> {
        let Member::Chisme(node) = self.node() else { return None };
        let mut fill = node.usage().find(|fill| Some(fill.what) == self.overfills)?;
        fill.held = fill.most + 1;
        Some(fill)
    }
}

/// Wraps a machine's node in a [`FaultyNode`] and returns the wrapper.
pub(crate) fn faulty(world: &mut World, index: usize) -> &mut FaultyNode {
    let node = &mut world.hosts[index].process.as_mut().expect("the process is running").node;
    let whole = std::mem::replace(node, Member::Faulty(Box::default()));
    let Member::Faulty(faulty) = node else { unreachable!("it was just put there") };
    faulty.node = Some(whole);
    faulty
}
