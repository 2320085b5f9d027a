//! The host probe: tells a busy process from a dead host by the ICMP answer of the host's kernel.
//!
//! A process may freeze for seconds: it collects garbage, its host swaps, or other processes starve it. The kernel of the host
//! answers nevertheless, if somebody sends a datagram to a closed port. A dead host answers nothing.
//!
//! So this node also probes the kernel of a suspect. If it answers, the process is *busy*, and stays suspect for up to
//! `busy_timeout`. Only a kernel that has answered while its process did counts, because something else may answer for a dead
//! host. If that is not known yet, those of the other members decide. Nor does it count if another member has the address by now.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::{Verification, Verifier};
use crate::context::Context;
use crate::membership::Entry;
use crate::types::{Id, ProbeNumber};
use crate::{Instant, Output, ProbeId, Usage};

/// The pause between two probes to one kernel. Linux answers six at once, and then one a second to each host that probes. The
/// agents of one host share that.
const HOST_PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// How often the process is probed while its kernel answers.
pub(super) const BUSY_PING_INTERVAL: Duration = Duration::from_millis(500);

/// The same while its processes answer. Otherwise the agents of one host use up the answers before they need them.
const HOST_LEARN_INTERVAL: Duration = Duration::from_secs(5);

/// How long the answer for one suspect also counts for the next one on that host.
const HOST_ANSWER_LIFETIME: Duration = Duration::from_secs(3);

/// After this number of probes without an answer, a kernel probably never answers.
const MAX_HOST_PROBES: u8 = 6;

/// The number of kernels that must have answered before this node expects an answer of others.
const ANSWERING_HOSTS_THRESHOLD: usize = 3;

/// If a quarter of so many kernels answers, this node probes no further ones while their processes answer. Linux answers 1,000 such
/// probes a second in all, and the agents of one host share that.
const HOST_SAMPLE_SIZE: usize = 12;

/// How many times as long a process may be busy if high churn overloads the host of this node.
const OVERLOAD_BUSY_FACTOR: u32 = 4;

/// The maximum number of kernels. Beyond it, this node forgets all of them, and learns them again.
const MAX_KERNELS: usize = 16_384;

/// The kernels that this node has asked, by the address of their hosts. All members of one host have the same.
#[derive(Debug, Default)]
pub(super) struct Kernels {
    known: BTreeMap<IpAddr, Kernel>,
    /// How many of them answer.
    answering: usize,
}

/// Why a kernel is probed. The number of the probe says so.
#[derive(Clone, Copy, Debug)]
enum HostProbeReason {
    ProcessIsSilent = 0,
    ProcessAnswers = 1,
}

#[derive(Clone, Copy, Debug)]
struct Kernel {
    probed_at: Instant,
    /// When it last answered while a process there did not.
    answered_for_suspect: Option<Instant>,
    tries: u8,
    /// Whether it has answered while a process there did.
    answers: bool,
}

impl Kernels {
    /// Returns whether a kernel answers while the processes there do. If that is not known yet, the others decide.
    fn usually_answers(&self, host: IpAddr) -> bool {
        match self.known.get(&host) {
            Some(kernel) if kernel.answers => true,
            Some(kernel) if kernel.tries >= MAX_HOST_PROBES => false,
            _ => self.others_answer(),
        }
    }

    fn others_answer(&self) -> bool {
        self.answering >= ANSWERING_HOSTS_THRESHOLD && self.answering * 4 > self.known.len()
    }

    /// Returns whether a kernel has answered for another suspect a moment ago.
    fn has_just_answered(&self, host: IpAddr, now: Instant) -> bool {
        let answered_for_suspect =
            self.known.get(&host).and_then(|kernel| kernel.answered_for_suspect);
        answered_for_suspect.is_some_and(|at| now.saturating_since(at) < HOST_ANSWER_LIFETIME)
    }

    /// Probes the kernel of a member's host, unless that was done within the pause.
    fn probe(
        &mut self,
        member: &Id,
        address: SocketAddr,
        reason: HostProbeReason,
        cx: &mut Context<'_>,
    ) {
        if self.known.len() >= MAX_KERNELS {
            *self = Self::default();
        }
        let new =
            Kernel { probed_at: cx.now, answered_for_suspect: None, tries: 0, answers: false };
        let kernel = self.known.entry(address.ip()).or_insert(new);
        let pause = match reason {
            HostProbeReason::ProcessAnswers => HOST_LEARN_INTERVAL,
            HostProbeReason::ProcessIsSilent => HOST_PROBE_INTERVAL,
        };
        if kernel.tries > 0 && cx.now.saturating_since(kernel.probed_at) < pause {
            return;
        }
        kernel.probed_at = cx.now;
        kernel.tries = kernel.tries.saturating_add(1);
        let probe = ProbeId { index: member.index, number: reason as ProbeNumber };
        cx.output(Output::ProbeHost { member: address, probe });
    }

    fn learn(&mut self, host: IpAddr) {
        if let Some(kernel) = self.known.get_mut(&host)
            && !kernel.answers
        {
            kernel.answers = true;
            self.answering += 1;
        }
    }

    pub(super) fn usage(&self) -> Usage {
        Usage::new("kernels", self.known.len(), MAX_KERNELS)
    }
}

impl Verifier {
    /// The process of a member has answered. This node probes its kernel, too, until it knows whether that answers.
    pub(crate) fn learn_kernel(&mut self, member: &Id, cx: &mut Context<'_>) {
        if cx.config.detector.busy_timeout.is_zero() {
            return;
        }
        if self.kernels.known.len() >= HOST_SAMPLE_SIZE && self.kernels.others_answer() {
            return;
        }
        let Some(address) = address_of_kernel(member, cx) else { return };
        let known = self.kernels.known.get(&address.ip());
        if known.is_none_or(|kernel| !kernel.answers && kernel.tries < MAX_HOST_PROBES) {
            self.kernels.probe(member, address, HostProbeReason::ProcessAnswers, cx);
        }
    }

    /// The kernel of a member's host has answered. Returns the suspects there, which are busy.
    pub(crate) fn kernel_answered(&mut self, probe: ProbeId, cx: &Context<'_>) -> Vec<Id> {
        let Some(member) = cx.members.at(probe.index).map(Entry::id) else { return Vec::new() };
        let Some(address) = address_of_kernel(&member, cx) else { return Vec::new() };
        let host = address.ip();
        let suspicion = self.verification(&member).and_then(|verification| verification.suspicion);
        // The process may have become a suspect since the probe.
        if suspicion.is_none() || probe.number == HostProbeReason::ProcessAnswers as ProbeNumber {
            self.kernels.learn(host);
        }
        let mut busy = Vec::new();
        if !self.kernels.usually_answers(host) {
            return busy;
        }
        for verification in self.verifications.values_mut() {
            let Some(suspicion) = &mut verification.suspicion else { continue };
            if address_of_kernel(&verification.id, cx).map(|address| address.ip()) == Some(host) {
                suspicion.is_busy = true;
                if !contradicts_busy(verification, cx) {
                    busy.push(verification.id);
                }
            }
        }
        if !busy.is_empty()
            && let Some(kernel) = self.kernels.known.get_mut(&host)
        {
            kernel.answered_for_suspect = Some(cx.now);
        }
        busy
    }

    /// Probes the kernel of a suspect until it answers.
    pub(super) fn probe_host_of_suspect(
        &mut self,
        verification: &mut Verification,
        cx: &mut Context<'_>,
    ) {
        if cx.config.detector.busy_timeout.is_zero() || verification.suspicion.is_none() {
            return;
        }
        if verification.is_busy() {
            return;
        }
        let Some(address) = address_of_kernel(&verification.id, cx) else { return };
        if !self.kernels.usually_answers(address.ip()) {
            return;
        }
        if self.kernels.has_just_answered(address.ip(), cx.now)
            && let Some(suspicion) = &mut verification.suspicion
        {
            // Another process there is frozen, too.
            suspicion.is_busy = true;
            return;
        }
        self.kernels.probe(&verification.id, address, HostProbeReason::ProcessIsSilent, cx);
    }
}

impl Verification {
    pub(super) fn is_busy(&self) -> bool {
        self.suspicion.is_some_and(|suspicion| suspicion.is_busy)
    }
}

/// Returns until when a busy process stays suspect.
pub(super) fn busy_until(suspected_at: Instant, cx: &Context<'_>) -> Instant {
    let timeout = cx.config.detector.busy_timeout;
    if cx.members.churn.has_overloaded_since(suspected_at) {
        // The suspect has the same work. Of a thousand agents that start on two processors, some wait 18 s for one.
        return suspected_at + timeout.saturating_mul(OVERLOAD_BUSY_FACTOR);
    }
    suspected_at + timeout
}

/// Returns the path of a member. If this node has none, returns the first address that the member names. Returns none if the
/// member is behind a NAT.
fn address_of_kernel(member: &Id, cx: &Context<'_>) -> Option<SocketAddr> {
    let entry = cx.members.exactly(member)?;
    match entry.path() {
        // A NAT would answer there.
        Some(path) if !entry.endpoints().contains(path) => None,
        Some(path) => Some(path),
        None => cx.local.candidates(&entry.endpoints()).first().copied(),
    }
}

/// Returns whether the process cannot be frozen, although its kernel has answered. A frozen process keeps its port, so nobody
/// refuses Pings.
pub(super) fn contradicts_busy(verification: &Verification, cx: &Context<'_>) -> bool {
    verification.refused.count > 0 || was_replaced(&verification.id, cx)
}

/// Returns whether this node or another member that is up has the address of this one.
fn was_replaced(member: &Id, cx: &Context<'_>) -> bool {
    let Some(address) = address_of_kernel(member, cx) else { return false };
    if cx.local.endpoints.contains(address) {
        return true;
    }
    let mut others = cx.members.iter().filter(|other| other.id() != *member && other.is_up());
    others.any(|other| other.endpoints().contains(address))
}
