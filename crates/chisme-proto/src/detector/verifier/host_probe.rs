//! The host probe: distinguishes a frozen process from a dead host by the ICMP reply of the host's kernel.
//!
//! A process may freeze for seconds: it collects garbage, its host swaps, or other processes starve it. The kernel still answers a
//! datagram to a closed port. A dead host answers nothing.
//!
//! Linux sends six ICMP errors to one address at once, and then one a second (`icmp_ratelimit`). So
//! a node probes often until the host answers, and rarely afterwards.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::state::{Evidence, Host, HostAnswer, State, Verification};
use crate::context::Context;
use crate::limit::OncePer;
use crate::membership::Entry;
use crate::{Detector, DownReason, Output, ProbeId, Usage};

/// The time in which a Linux kernel earns one more ICMP error for an address.
const ICMP_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after an answer. It exceeds [`ICMP_INTERVAL`], because lost answers count as well.
const RECHECK_INTERVAL: Duration = Duration::from_millis(1_500);

/// How long the host of a frozen process may leave a recheck unanswered.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);

/// The limit of hosts that are probed in one interval.
const MAX_PROBED_HOSTS: usize = 256;

#[derive(Debug)]
pub(super) struct HostProbes {
    probed: OncePer<IpAddr>,
    /// The last answer of each host, kept at least while it is fresh.
    answers: BTreeMap<IpAddr, HostAnswer>,
}

impl HostProbes {
    pub(super) const fn new(settings: &Detector) -> Self {
        Self {
            probed: OncePer::new(settings.ask_period, MAX_PROBED_HOSTS),
            answers: BTreeMap::new(),
        }
    }

    pub(super) fn usage(&self) -> [Usage; 2] {
        [
            self.probed.usage("hosts_probed"),
            Usage::new("host_answers", self.answers.len(), MAX_PROBED_HOSTS),
        ]
    }

    /// Probes the host of a suspect if that is due. The answer counts for all suspects on the host.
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
        // All nodes on this node's host share one ICMP budget.
        let nodes = u32::try_from(1 + cx.members.up_on_this_host()).unwrap_or(u32::MAX);
        let fresh_until = at + ICMP_INTERVAL * nodes;
        let recheck = at + RECHECK_INTERVAL * nodes;
        self.answers.insert(host, HostAnswer { at, fresh_until, recheck });
    }

    /// Returns the last answer of a suspect's host, if the host may be unable to answer again yet.
    pub(super) fn fresh_answer(&self, suspect: &Entry, cx: &Context<'_>) -> Option<HostAnswer> {
        let answer = self.answers.get(&host_of(suspect, cx)?)?;
        (cx.run_time() < answer.fresh_until).then_some(*answer)
    }

    /// Returns what the past answers and the silence of a suspect's host show by now.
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
        // A fresh answer is reused. Otherwise a series of short pauses would exhaust the kernel's
        // budget (`repeated_pauses_do_not_exhaust_the_kernels_answers`).
        if !needs_answer(verification, cx) {
            return None;
        }
        let is_fresh = self.fresh_answer(suspect, cx).is_some();
        (is_fresh && !is_replaced(suspect, cx)).then_some(Evidence::HostAnswered)
    }
}

/// Returns whether an answer of the host would make a difference.
fn needs_answer(verification: &Verification, cx: &Context<'_>) -> bool {
    match &verification.state {
        State::Suspecting(host) => *host == Host::Silent,
        State::Frozen => verification.host_answer.is_none_or(|last| last.recheck <= cx.run_time()),
        // A member that is alive mostly answers the first probe.
        State::Confirming(cause) => {
            cause.reason == DownReason::NoResponse && verification.probes.sent > 1
        }
        _ => false,
    }
}

/// Returns the host of a member. Returns none if the member is behind a NAT, which would answer for a dead host.
pub(super) fn host_of(member: &Entry, cx: &Context<'_>) -> Option<IpAddr> {
    address_of(member, cx).map(|address| address.ip())
}

/// Returns whether another process has the address of a member. Then the host answers, but the member is not frozen.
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
