//! Host probes, which use ICMP replies to tell a frozen process from a dead host.
//!
//! A process can freeze for seconds because of garbage collection, swapping or CPU starvation. Its
//! kernel still answers a datagram sent to a closed port, whereas a dead host stays silent.
//!
//! Linux limits ICMP errors to one per second per destination, with a burst of six
//! (`icmp_ratelimit`). A node therefore probes often until the host answers, and rarely afterwards.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::state::{Evidence, Host, HostAnswer, State, Verification};
use crate::context::Context;
use crate::limit::OncePer;
use crate::membership::Entry;
use crate::{Detector, DownReason, Output, ProbeId, Usage};

/// The refill interval of Linux's per-destination ICMP rate limit.
const ICMP_INTERVAL: Duration = Duration::from_secs(1);

/// The delay before probing a host again after it answers. This is longer than [`ICMP_INTERVAL`]
/// because lost replies also count against the host's ICMP rate limit.
const RECHECK_INTERVAL: Duration = Duration::from_millis(1_500);

/// How long a recheck may go unanswered before a frozen member's host is considered silent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum number of hosts probed per interval.
const MAX_PROBED_HOSTS: usize = 256;

#[derive(Debug)]
pub(super) struct HostProbes {
    probed: OncePer<IpAddr>,
    /// Each host's latest answer. Expired entries are pruned lazily.
    answers: BTreeMap<IpAddr, HostAnswer>,
}

impl HostProbes {
    pub(super) const fn new(settings: &Detector) -> Self {
        Self {
            probed: OncePer::new(settings.suspect_probe_interval, MAX_PROBED_HOSTS),
            answers: BTreeMap::new(),
        }
    }

    pub(super) fn usage(&self) -> [Usage; 2] {
        [
            self.probed.usage("hosts_probed"),
            Usage::new("host_answers", self.answers.len(), MAX_PROBED_HOSTS),
        ]
    }

    /// Probes a suspect's host if a probe is due. The answer applies to all suspects on that host.
    pub(super) fn probe(
        &mut self,
        verification: &Verification,
        suspect: &Entry,
        cx: &mut Context<'_>,
    ) {
        if cx.config.detector.busy_timeout.is_zero() || !needs_answer(verification, cx) {
            return;
        }
        let Some(member) = address_of(suspect, cx) else { return };
        if self.fresh_answer(suspect, cx).is_none() && self.probed.allow(member.ip(), cx.now) {
            let probe = ProbeId { index: suspect.id().index, token: verification.probes.token };
            cx.output(Output::ProbeHost { member, probe });
        }
    }

    pub(super) fn note_answer(&mut self, host: IpAddr, cx: &Context<'_>) {
        let at = cx.run_time();
        self.answers.retain(|_, answer| at < answer.fresh_until);
        if self.answers.len() == MAX_PROBED_HOSTS {
            self.answers.pop_first();
        }
        // Scale the intervals by the number of nodes on this host, since the remote host applies
        // one ICMP rate limit to all of them.
        let nodes = u32::try_from(1 + cx.members.up_on_this_host()).unwrap_or(u32::MAX);
        let fresh_until = at + ICMP_INTERVAL * nodes;
        let recheck = at + RECHECK_INTERVAL * nodes;
        self.answers.insert(host, HostAnswer { at, fresh_until, recheck });
    }

    /// Returns the cached answer from a suspect's host, if it is still fresh. An answer stays fresh
    /// for as long as the host's ICMP rate limit might suppress the reply to a new probe.
    pub(super) fn fresh_answer(&self, suspect: &Entry, cx: &Context<'_>) -> Option<HostAnswer> {
        let answer = self.answers.get(&host_of(suspect, cx)?)?;
        (cx.run_time() < answer.fresh_until).then_some(*answer)
    }

    /// Derives evidence about a suspect from its host's cached answer or continued silence.
    pub(super) fn evidence(
        &self,
        verification: &Verification,
        suspect: &Entry,
        cx: &Context<'_>,
    ) -> Option<Evidence> {
        if verification.state == State::Frozen {
            if is_replaced(suspect, cx) {
                return Some(Evidence::AddressTaken);
            }
            let deadline = verification.host_answer?.recheck + SILENCE_TIMEOUT;
            return (deadline <= cx.run_time()).then_some(Evidence::HostFellSilent);
        }
        // Reuse the host's recent answer if there is one. Probing the host every time the member
        // pauses would exhaust the host's ICMP rate limit. See the test
        // `repeated_pauses_do_not_exhaust_host_probes`.
        if !needs_answer(verification, cx) {
            return None;
        }
        let is_fresh = self.fresh_answer(suspect, cx).is_some();
        (is_fresh && !is_replaced(suspect, cx)).then_some(Evidence::HostAnswered)
    }
}

/// Returns whether an answer from the host could affect the verification.
fn needs_answer(verification: &Verification, cx: &Context<'_>) -> bool {
    match &verification.state {
        State::Suspecting(host) => *host == Host::Silent,
        State::Frozen => verification.host_answer.is_none_or(|last| last.recheck <= cx.run_time()),
        // A live member usually answers the first probe, so don't probe its host until that probe
        // has been retransmitted.
        State::Confirming(cause) => {
            cause.reason == DownReason::NoResponse && verification.probes.sent > 1
        }
        _ => false,
    }
}

/// Returns a member's IP address. Returns `None` if the member is behind a NAT, because the NAT
/// would keep answering probes after the host died.
pub(super) fn host_of(member: &Entry, cx: &Context<'_>) -> Option<IpAddr> {
    address_of(member, cx).map(|address| address.ip())
}

/// Returns whether another process has taken over the member's address, in which case an answer
/// from the host does not mean that the member is frozen.
pub(super) fn is_replaced(member: &Entry, cx: &Context<'_>) -> bool {
    let Some(address) = address_of(member, cx) else { return false };
    if cx.local.endpoints.contains(address) {
        return true;
    }
    let mut others = cx.members.iter().filter(|other| other.is_alive());
    others.any(|other| other.id() != member.id() && other.endpoints().contains(address))
}

fn address_of(member: &Entry, cx: &Context<'_>) -> Option<SocketAddr> {
    cx.local.address_of(member).filter(|address| member.endpoints().contains(*address))
}
