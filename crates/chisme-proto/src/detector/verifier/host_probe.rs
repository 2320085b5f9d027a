//! Host probes, which tell a frozen process from a dead host.
//!
//! A process can freeze for seconds because of garbage collection, swapping or CPU starvation. Its
//! kernel still answers a TCP SYN to the member's port, whereas a dead host stays silent. Once the
//! process has exited, the kernel answers with a reset.

use std::net::SocketAddr;

use super::Verifier;
use super::retransmission::Route;
use super::state::{Evidence, HOST_SILENCE_TIMEOUT, Host, State, Verification};
use crate::context::{Context, Lifeline, Liveness};
use crate::limit::Rate;
use crate::membership::Entry;
use crate::types::{Id, NameHash, ProbeToken};
use crate::{DownReason, Output, ProbeId};

/// The limit on the host probes that a node sends for other members.
pub(super) const RELAYED_HOST_PROBES: Rate = Rate { per_second: 256, burst: 256 };

impl Verifier {
    /// Probes a suspect's host for `requester`, which gets no answer from that host itself.
    pub(crate) fn probe_host_for(
        &mut self,
        requester: Id,
        suspect: &Entry,
        token: ProbeToken,
        cx: &mut Context<'_>,
    ) {
        if self.relayed_host_probes.allow(cx.now) {
            let probe =
                ProbeId { index: suspect.id().index, token, requester: Some(requester.index) };
            probe_host(suspect, probe, cx);
        }
    }

    /// Handles an accepted host probe. Returns the member if it is now frozen.
    pub(crate) fn host_answered(
        &mut self,
        probe: ProbeId,
        route: Route,
        cx: &mut Context<'_>,
    ) -> Option<Id> {
        let id = self.probed_member(probe)?;
        if is_replaced(cx.members.get(&id)?, cx) {
            return None;
        }
        if let Route::Relay(relay) = route {
            // A relay adds nothing while the host answers directly.
            let verification = self.verifications.get(&id.index)?;
            if verification.state == State::Frozen && !needs_relayed_answer(verification, cx) {
                return None;
            }
            self.relays.insert(id.index, relay);
        }
        self.handle(id, Evidence::HostAnswered(route), cx);
        (self.verifications.get(&id.index)?.state == State::Frozen).then_some(id)
    }

    /// Handles a TCP reset in answer to a host probe.
    pub(crate) fn host_reset(&mut self, probe: ProbeId, cx: &mut Context<'_>) {
        if let Some(id) = self.probed_member(probe) {
            self.handle(id, Evidence::HostReset, cx);
        }
    }

    /// Returns what is known about the holder of `name`, after [`Evidence::NameClaimed`].
    pub(crate) fn liveness_of_holder(&self, name: NameHash, cx: &Context<'_>) -> Liveness {
        let Some(holder) = cx.members.find(name).filter(|holder| holder.is_up()) else {
            return Liveness::Silent;
        };
        let verification = self.verifications.get(&holder.id().index);
        // Only an answer or a refutation ends the verification of a member that is still up.
        let Some(verification) = verification.filter(|known| known.is_name_claimed) else {
            return Liveness::Answered;
        };
        // An older answer counts too. The later ones may be lost, and a dead host is soon down.
        if verification.host_answer.is_none() {
            return Liveness::Silent;
        }
        // The host's answers may come from another process.
        if verification.has_lifeline_closed || is_replaced(holder, cx) {
            return Liveness::Silent;
        }
        Liveness::Frozen
    }

    /// Returns the member that `probe` was sent to, if its verification still runs.
    fn probed_member(&self, probe: ProbeId) -> Option<Id> {
        let verification = self.verifications.get(&probe.index)?;
        (verification.probes.token == probe.token).then_some(verification.id)
    }
}

pub(super) fn probe_host(suspect: &Entry, probe: ProbeId, cx: &mut Context<'_>) {
    // If the member does not listen, its TCP port may belong to another program.
    if cx.config.detector.busy_timeout.is_zero() || !suspect.accepts_lifelines() {
        return;
    }
    if let Some(member) = address_of(suspect, cx) {
        cx.counters.host_probes_sent += 1;
        cx.output(Output::ProbeHost { member, probe });
    }
}

/// Returns the evidence, if any, that a frozen member is no longer merely frozen.
pub(super) fn evidence(
    verification: &Verification,
    suspect: &Entry,
    cx: &Context<'_>,
) -> Option<Evidence> {
    if verification.state != State::Frozen {
        return None;
    }
    if is_replaced(suspect, cx) {
        return Some(Evidence::AddressTaken);
    }
    let deadline = verification.host_answer?.at + HOST_SILENCE_TIMEOUT;
    (deadline <= cx.run_time()).then_some(Evidence::HostFellSilent)
}

/// Returns whether an answer from the host could affect the verification.
pub(super) fn needs_answer(verification: &Verification, cx: &Context<'_>) -> bool {
    match &verification.state {
        State::Suspecting(Host::Silent) | State::Frozen => true,
        // The reporter got no ICMP error, so don't wait for one at each hop of the broadcast.
        State::Confirming(cause)
            if cause.reason == DownReason::ProcessExited
                && cause.silence >= cx.config.detector.probe_timeout =>
        {
            true
        }
        State::Confirming(cause) if cause.reason == DownReason::Frozen => false,
        // An expected report is checked for only one round trip, so the host needs all of it.
        State::Confirming(_) if verification.was_report_expected(&cx.config.detector) => true,
        // A live member usually answers the first probe, so don't probe its host until that probe
        // has been retransmitted.
        State::Confirming(_) => verification.probes.sent > 1,
        // Probe at once: a crashed container soon loses its network, or another process takes the
        // port. See the test `crash_is_detected_although_the_network_disappears`.
        State::Disconnected(Lifeline::Closed) => true,
        State::Probing | State::Disconnected(Lifeline::NeverOpen) => verification.is_name_claimed,
        _ => false,
    }
}

/// Returns whether relays should probe the host too, because it does not answer this node.
pub(super) fn needs_relayed_answer(verification: &Verification, cx: &Context<'_>) -> bool {
    match &verification.state {
        State::Frozen => {
            verification.host_answer.is_some_and(|answer| answer.route != Route::Direct)
        }
        State::Disconnected(Lifeline::Closed) => false,
        _ => needs_answer(verification, cx),
    }
}

/// Returns whether another process has taken over the member's address, in which case an answer
/// from the host does not mean that the member is frozen.
fn is_replaced(member: &Entry, cx: &Context<'_>) -> bool {
    let Some(address) = address_of(member, cx) else { return false };
    if cx.local.endpoints.contains(address) {
        return true;
    }
    let mut others = cx.members.iter().filter(|other| other.is_alive());
    others.any(|other| other.id() != member.id() && other.endpoints().contains(address))
}

/// Returns the address to probe, or `None` if the member is reached through a NAT, whose TCP port
/// is not the member's.
fn address_of(member: &Entry, cx: &Context<'_>) -> Option<SocketAddr> {
    cx.local.address_of(member).filter(|address| member.endpoints().contains(*address))
}
