//! Finds out that a process has ended: its host lives on, and says so.

use std::time::Duration;

use super::{FailureDetector, Inquiry};
use crate::context::{Action, Context};
use crate::types::{Evidence, Id, Incarnation, Index, Status};
use crate::{Instant, Question};

/// A relay answers within so many round trips.
const RELAYED_ROUND_TRIPS: u32 = 3;

/// How many Pings the host of a member must refuse, if nothing else shows that its process has ended.
const REFUSALS: u8 = 3;

/// If the lifeline to a member has ended, the first Pings follow each other so soon. A kernel that ends a process may
/// close a lifeline a moment before it refuses Pings.
pub(super) const QUICK_PAUSE: Duration = Duration::from_millis(5);
pub(super) const QUICK_PINGS: u32 = 3;

/// How long a request for a relayed Ping shows that its sender cannot reach the member.
pub(super) const DOUBTED: Duration = Duration::from_secs(1);

/// The Pings that the host of a member has refused, because no process listens there.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RefusedPings {
    pub(super) count: u8,
    pub(super) since: Instant,
}

impl FailureDetector {
    /// The host of a member has refused a Ping, because no process listens there.
    pub(crate) fn ping_refused(&mut self, question: Question, cx: &mut Context<'_>) {
        cx.counters.pings_refused += 1;
        let Some(inquiry) = self.inquiries.get_mut(&question.index) else { return };
        if inquiry.number != question.number || !inquiry.we_ask() {
            return;
        }
        if inquiry.refused.count == 0 {
            inquiry.refused.since = cx.now;
            inquiry.ask_relays(&self.relays, cx);
        }
        inquiry.refused.count = inquiry.refused.count.saturating_add(1);
        let has_crashed = self.has_crashed(question.index, cx);
        let pause = if has_crashed { Duration::ZERO } else { self.answer_time() };
        self.wake_by(question.index, cx.now + pause);
        self.set_timer(cx);
    }

    /// The lifeline to a member has ended, or could not be opened: this node asks whether the member is there.
    pub(crate) fn lifeline_ended(&mut self, id: &Id, was_open: bool, cx: &mut Context<'_>) {
        self.start_urgent_inquiry(*id, cx);
        if let Some(inquiry) = self.inquiries.get_mut(&id.index) {
            inquiry.lifeline_lost |= was_open;
        }
        self.wake_by(id.index, cx.now);
        self.set_timer(cx);
    }

    /// Another node has asked this one to relay a Ping, because it cannot reach the member itself. If the lifeline to
    /// that member has ended, and its host has refused a Ping of this node, the member has crashed.
    pub(super) fn others_cannot_reach(&mut self, index: Index, cx: &mut Context<'_>) {
        self.doubted.renew(index, cx.now);
        if self.has_crashed(index, cx) {
            self.wake_by(index, cx.now);
            self.set_timer(cx);
        }
    }

    fn has_crashed(&self, index: Index, cx: &Context<'_>) -> bool {
        self.inquiries.get(&index).is_some_and(|inquiry| self.is_gone(inquiry, cx))
    }

    /// Returns whether the process of a member has ended. Its host must have refused a Ping. Besides, either another member
    /// cannot reach it, or the host has refused all Pings while relays had time to answer.
    pub(super) fn is_gone(&self, inquiry: &Inquiry, cx: &Context<'_>) -> bool {
        let refused = inquiry.refused;
        if refused.count == 0 {
            return false;
        }
        let has_no_lifeline =
            inquiry.lifeline_lost || self.without_lifeline.contains(&inquiry.id.index);
        if cx.config.lifelines && !has_no_lifeline {
            // A firewall may refuse Pings for a while, but leaves open connections alone. Only a few members have a lifeline to
            // this one. The others wait for what those find.
            return false;
        }
        if inquiry.lifeline_lost && self.doubted.is_recent(&inquiry.id.index, cx.now) {
            return true;
        }
        let relays_take = self.answer_time() * RELAYED_ROUND_TRIPS;
        let relays_by = refused.since + relays_take.min(cx.config.detector.probe_timeout);
        refused.count >= REFUSALS && cx.now >= relays_by
    }

    /// Perhaps a firewall rejects what this node sends. Unless another member cannot reach it either, others must check that.
    pub(super) fn found_crash(&self, id: Id, incarnation: Incarnation, cx: &mut Context<'_>) {
        cx.counters.crashes_found += 1;
        let is_doubted = self.doubted.is_recent(&id.index, cx.now);
        let evidence = if is_doubted { Evidence::Crash } else { Evidence::Silence };
        cx.act(Action::Apply(id, Status::down(incarnation, evidence)));
    }
}
