//! Tells all members that a path is worth testing.
//!
//! A node probes any one member too rarely to notice a bad path soon. A hint only starts a test,
//! and each node believes nothing but its own result.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::context::Context;
use crate::limit::{Rate, TokenBucket};
use crate::membership::Entry;
use crate::types::Index;
use crate::wire::{Body, Finding, Hint};
use crate::{Instant, Usage};

/// How long a node waits before it broadcasts a finding that the cluster has had already. It
/// forwards such a hint after half that time, because the sender's wait may have begun earlier.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// How long copies of a hint may still be on their way. Meanwhile a different finding about the
/// same member is dropped, or the two hints would keep replacing each other.
const SPREAD_TIME: Duration = Duration::from_secs(2);

/// A node sends or forwards one hint in this many seconds, after a burst of [`HINT_BURST`]. Each
/// hint may make every node start a count, so this bounds the traffic of the whole cluster.
const SECS_PER_HINT: u32 = 5;
const HINT_BURST: u32 = 12;

/// The most hints that the rate limit lets through within [`REPEAT_INTERVAL`].
const MAX_RECENT: usize = (HINT_BURST + REPEAT_INTERVAL.as_secs() as u32 / SECS_PER_HINT) as usize;

#[derive(Debug)]
pub(crate) struct Hints {
    /// The last hint about each member that this node has sent or forwarded, and when.
    recent: BTreeMap<Index, (Finding, Instant)>,
    /// A token stands for a second.
    rate: TokenBucket,
}

impl Hints {
    pub(crate) fn new(now: Instant) -> Self {
        let rate = Rate { per_second: 1, burst: HINT_BURST * SECS_PER_HINT };
        Self { recent: BTreeMap::new(), rate: TokenBucket::new(rate, now) }
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage::new("hints", self.recent.len(), MAX_RECENT)
    }

    pub(crate) fn forget(&mut self, index: Index) {
        self.recent.remove(&index);
    }

    /// Broadcasts this node's new finding, unless the cluster has had it already. Returns whether
    /// the hint has gone out.
    pub(crate) fn announce(
        &mut self,
        member: &Entry,
        finding: Finding,
        cx: &mut Context<'_>,
    ) -> bool {
        self.send(member, finding, REPEAT_INTERVAL, cx)
    }

    /// Broadcasts again that a member is lossy, for the nodes that have missed it or have joined
    /// since. So that new findings have room, it does that only if there has been no hint for a
    /// while, or if the last one about the member says something else.
    pub(crate) fn repeat_lossy(&mut self, member: &Entry, cx: &mut Context<'_>) -> bool {
        let is_quiet = self.recent.values().all(|&(_, at)| cx.now - at >= REPEAT_INTERVAL);
        let last = self.recent.get(&member.id().index);
        let is_contradicted = last.is_some_and(|&(finding, _)| finding != Finding::Lossy);
        (is_quiet || is_contradicted) && self.announce(member, Finding::Lossy, cx)
    }

    /// Forwards another node's hint. Returns `false` if it is a copy, or over the rate limit.
    pub(crate) fn forward(
        &mut self,
        member: &Entry,
        finding: Finding,
        cx: &mut Context<'_>,
    ) -> bool {
        self.send(member, finding, REPEAT_INTERVAL / 2, cx)
    }

    /// Sends a hint to the neighbours, unless the same hint has gone out within `interval`.
    fn send(
        &mut self,
        member: &Entry,
        finding: Finding,
        interval: Duration,
        cx: &mut Context<'_>,
    ) -> bool {
        self.recent.retain(|_, (_, at)| cx.now - *at < REPEAT_INTERVAL);
        let index = member.id().index;
        if let Some(&(last, at)) = self.recent.get(&index) {
            let wait = match (last, finding) {
                // A very lossy member is often found unreachable first.
                (Finding::Unreachable, Finding::Lossy) => Duration::ZERO,
                _ if last == finding => interval,
                _ => SPREAD_TIME,
            };
            if cx.now - at < wait {
                return false;
            }
        }
        if !self.rate.allow_many(SECS_PER_HINT.into(), cx.now) {
            return false;
        }
        self.recent.insert(index, (finding, cx.now));
        for to in cx.members.neighbours(cx.local.hash) {
            cx.send_to(to, Body::Hint(Hint { member: member.short_id(), finding }));
        }
        true
    }
}
