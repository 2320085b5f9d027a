//! Detects a process crash at once, from closed lifelines and refused Pings.

use std::time::Duration;

use super::{Verification, Verifier};
use crate::context::{Action, Context};
use crate::types::{Evidence, Id, Incarnation, Index, Status};
use crate::{Instant, ProbeId};

/// A relay answers within so many round trips.
const RELAYED_ROUND_TRIPS: u32 = 3;

/// How many Pings the host of a member must refuse, if nothing else shows that its process has ended.
const REFUSED_PINGS_THRESHOLD: u8 = 3;

/// If the lifeline to a member has ended, the first Pings follow each other so soon. A kernel that ends a process may
/// close a lifeline a moment before it refuses Pings.
pub(super) const QUICK_PING_INTERVAL: Duration = Duration::from_millis(5);
pub(super) const QUICK_PINGS: u32 = 3;

/// How long a request for a relayed Ping shows that its sender cannot reach the member.
pub(super) const RELAY_REQUEST_LIFETIME: Duration = Duration::from_secs(1);

/// The Pings that the host of a member has refused, because no process listens there.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RefusedPings {
    pub(super) count: u8,
    pub(super) since: Instant,
}

impl Verifier {
    /// The host of a member has refused a Ping, because no process listens there.
    pub(crate) fn ping_refused(&mut self, probe: ProbeId, cx: &mut Context<'_>) {
        cx.counters.pings_refused += 1;
        let Some(verification) = self.verifications.get_mut(&probe.index) else { return };
        if verification.number != probe.number || !verification.is_active() {
            return;
        }
        if verification.refused.count == 0 {
            verification.refused.since = cx.now;
            verification.probe_indirectly(&self.relays, cx);
        }
        verification.refused.count = verification.refused.count.saturating_add(1);
        let has_crashed = self.has_crashed(probe.index, cx);
        let pause = if has_crashed { Duration::ZERO } else { self.answer_time() };
        self.wake_by(probe.index, cx.now + pause);
        self.set_timer(cx);
    }

    /// The lifeline to a member has ended, or could not be opened, so this node probes the member.
    pub(crate) fn lifeline_ended(&mut self, id: &Id, was_open: bool, cx: &mut Context<'_>) {
        self.start_urgent_verification(*id, cx);
        if let Some(verification) = self.verifications.get_mut(&id.index) {
            verification.lifeline_lost |= was_open;
        }
        self.wake_by(id.index, cx.now);
        self.set_timer(cx);
    }

    /// Another node has asked this one to relay a Ping, because it cannot reach the member itself. If the lifeline to
    /// that member has ended, and its host has refused a Ping of this node, the member has crashed.
    pub(super) fn others_cannot_reach(&mut self, index: Index, cx: &mut Context<'_>) {
        self.relay_requests.renew(index, cx.now);
        if self.has_crashed(index, cx) {
            self.wake_by(index, cx.now);
            self.set_timer(cx);
        }
    }

    fn has_crashed(&self, index: Index, cx: &Context<'_>) -> bool {
        self.verifications
            .get(&index)
            .is_some_and(|verification| self.has_process_ended(verification, cx))
    }

    /// Returns whether the process of a member has ended. Its host must have refused a Ping. Besides, either another member
    /// cannot reach it, or the host has refused all Pings while relays had time to answer.
    pub(super) fn has_process_ended(&self, verification: &Verification, cx: &Context<'_>) -> bool {
        let refused = verification.refused;
        if refused.count == 0 {
            return false;
        }
        let has_no_lifeline =
            verification.lifeline_lost || self.without_lifeline.contains(&verification.id.index);
        if cx.config.lifelines && !has_no_lifeline {
            // A firewall may refuse Pings for a while, but leaves open connections alone. Only a few members have a lifeline to
            // this one. The others wait for what those find.
            return false;
        }
        if verification.lifeline_lost
            && self.relay_requests.is_recent(&verification.id.index, cx.now)
        {
            return true;
        }
        let relays_take = self.answer_time() * RELAYED_ROUND_TRIPS;
        let relays_by = refused.since + relays_take.min(cx.config.detector.probe_timeout);
        refused.count >= REFUSED_PINGS_THRESHOLD && cx.now >= relays_by
    }

    /// Perhaps a firewall rejects what this node sends. Unless another member cannot reach it either, others must check that.
    pub(super) fn found_crash(&self, id: Id, incarnation: Incarnation, cx: &mut Context<'_>) {
        cx.counters.crashes_found += 1;
        let is_corroborated = self.relay_requests.is_recent(&id.index, cx.now);
        let evidence = if is_corroborated { Evidence::Crash } else { Evidence::Silence };
        cx.act(Action::Apply(id, Status::down(incarnation, evidence)));
    }
}
