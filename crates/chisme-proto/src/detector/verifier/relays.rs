//! Chooses the relays for indirect probes.

use std::collections::BTreeMap;

use crate::Usage;
use crate::context::Context;
use crate::membership::Entry;
use crate::types::{Id, Index, NameHash};

/// The node chooses its relays among so many times the members that it needs.
const CANDIDATES_PER_RELAY: usize = 8;

/// How many relays are asked about a member that is hard to reach.
const CRITICAL_RELAYS: usize = 48;

/// The limit of members that are remembered with the relay that has reached them.
const MAX_REACHED: usize = 1_024;

/// If this node probes more members than that at the same time, the fault is probably on its own side.
const LOCAL_FAULT_THRESHOLD: usize = 8;

/// The relays that have worked.
#[derive(Debug, Default)]
pub(super) struct Relays {
    /// The last relay that has reached each member.
    reached: BTreeMap<Index, Index>,
    /// The last one that has reached any member.
    last: Option<Index>,
    /// How many members this node probes at present.
    pub(super) members_probed: usize,
}

impl Relays {
    pub(super) fn usage(&self) -> Usage {
        Usage::new("relays_remembered", self.reached.len(), MAX_REACHED)
    }

    /// A relay has reached a member that this node could not reach itself.
    pub(super) fn has_reached(&mut self, member: Index, relay: Index) {
        self.last = Some(relay);
        if self.reached.len() < MAX_REACHED || self.reached.contains_key(&member) {
            self.reached.insert(member, relay);
        }
    }

    pub(super) fn forget(&mut self, member: Index) {
        self.reached.remove(&member);
    }

    /// Returns the relays for the next probe to a member: one or two that have worked before, the one that this node heard
    /// last, and the members that follow `last_relay` in the order of name hashes. So after some probes all have tried.
    ///
    /// In a critical moment many are probed, because only one of them may reach it.
    pub(super) fn choose(
        &self,
        target: &Entry,
        last_relay: NameHash,
        is_critical: bool,
        cx: &Context<'_>,
    ) -> Vec<Id> {
        let mut wanted = usize::from(cx.config.detector.indirect_probes);
        if is_critical && self.members_probed <= LOCAL_FAULT_THRESHOLD {
            wanted = wanted.max(CRITICAL_RELAYS);
        }
        let mut chosen = Vec::new();
        for proven in [self.reached.get(&target.id().index).copied(), self.last] {
            let Some(relay) = proven.and_then(|index| cx.members.at(index)) else { continue };
            if can_relay(relay, target) && !chosen.contains(&relay.id()) {
                chosen.push(relay.id());
            }
        }
        let last_heard = cx.local.health.from.and_then(|hash| cx.members.find(hash));
        if let Some(heard) = last_heard
            && can_relay(heard, target)
            && !chosen.contains(&heard.id())
        {
            // Perhaps this node reaches nobody else.
            chosen.push(heard.id());
            wanted = wanted.saturating_sub(1);
        }
        let mut next: Vec<&Entry> = Vec::new();
        for relay in cx.members.after(last_relay) {
            if next.len() == wanted * CANDIDATES_PER_RELAY {
                break;
            }
            if can_relay(relay, target) && !chosen.contains(&relay.id()) {
                next.push(relay);
            }
        }
        if !is_critical {
            // For others, this node would first have to search the path.
            next.sort_by_key(|relay| relay.path().is_none());
        }
        next.truncate(wanted);
        chosen.extend(next.into_iter().map(Entry::id));
        chosen
    }
}

fn can_relay(relay: &Entry, target: &Entry) -> bool {
    relay.is_alive() && relay.id() != target.id()
}
