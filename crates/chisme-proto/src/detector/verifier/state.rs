//! The verification state machine. [`State::next`] defines every transition, and
//! [`Verification::deadline`] every timeout.
//!
//! Other modules only supply evidence. For example, `host_probe` decides when a host has gone
//! silent. The transitions are also listed under "Failure detection" in protocol.md.

use std::time::Duration;

use super::retransmission::{Retransmission, Route};
use crate::context::{Context, Lifeline};
use crate::membership::{Entry, RunTime};
use crate::types::{Id, Incarnation};
use crate::{Detector, DownCause, DownReason};

/// How long to wait for a relayed answer, as a multiple of the direct answer time.
const RELAYED_ANSWER_TIMES: u32 = 3;

/// How long to spend verifying an unexpected down report, as a multiple of the answer time. With a
/// value of 1, a live member is declared down in a quarter of the runs of the `short-split-loss`
/// scenario.
const UNEXPECTED_REPORT_ANSWER_TIMES: u32 = 3;

/// How long a frozen member's host may be silent before it is probed quickly again. It then gets at
/// least as long again to answer, so that packet loss is not mistaken for a dead host.
pub(super) const HOST_SILENCE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// There is nothing to verify. Verifications in this state are not stored.
    Idle,
    /// Another node suspects the member. This node probes it occasionally, in case the refutation
    /// gets lost.
    Waiting,
    /// This node is probing the member.
    Probing,
    /// The lifeline to the member closed, or could not be opened.
    Disconnected(Lifeline),
    /// The lifeline closed, and the host then reset a host probe. A firewall can do both, so the
    /// member still has until `probe_timeout` to answer. See the `reset-and-loss` scenario.
    Reset,
    /// The member has no open lifeline and its host refuses or resets probes.
    Refused(Lifeline),
    /// The member failed to answer this node's probe.
    Suspecting(Host),
    /// The member is suspect, but its host still answers.
    Frozen,
    /// Another node reported the member down, and this node is checking the report.
    Confirming(DownCause),
    /// Another node reported that the member is unresponsive or has exited, but the member's port
    /// still accepts host probes.
    Contested,
    /// The member is down, but has shown a sign of life.
    Returning,
}

/// How a suspect's host responds to probes. A frozen process keeps its port open, so a refusal
/// rules out a freeze.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Host {
    Silent,
    Refuses,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// The member was selected for a probe, either as this node's ring successor or for an extra,
    /// unscheduled check.
    Due,
    /// The member was marked suspect in the member table.
    Suspected,
    /// A newcomer wants the member's name.
    NameClaimed,
    /// foca's Ping went unanswered.
    PingFailed,
    LifelineEnded(Lifeline),
    /// The host reported that nothing is listening on the member's port.
    ProbeRefused,
    /// Another node cannot reach the member directly either, and asked this node to relay a probe.
    RelayRequested,
    /// The host accepted a TCP handshake on the member's port, from this node or from a relay.
    HostAnswered(Route),
    /// The host, or a firewall, answered a host probe with a TCP reset.
    HostReset,
    /// The host has stopped answering.
    HostFellSilent,
    /// Another process now has the member's address, so an answer from the host no longer means
    /// that the member is frozen.
    AddressTaken,
    /// The member is reported down at this incarnation, but this node must wait for its own
    /// timeout. The report is [premature](is_premature), or comes from an anti-entropy page and may
    /// be left over from a partition.
    StaleReport(Incarnation),
    /// Another node has just detected or confirmed that the member is down at this incarnation.
    Reported(Incarnation, DownCause),
    /// A member that is marked as down has sent a datagram, or is listed as up in an anti-entropy
    /// page.
    SignOfLife,
    /// The current state's deadline expired.
    Timeout,
}

/// The result of a transition.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Stay,
    /// Stay in the current state, but probe again as soon as the last probe has timed out.
    CancelBackoff,
    Enter(State),
    /// The member is down, and this node detected the failure itself.
    Detected(DownReason),
    /// The member is down, as another node reported.
    Confirmed(DownCause),
}

/// An ongoing check of one member's liveness. An ack ends it, provided that the ack's incarnation
/// is above `to_exceed`.
#[derive(Debug)]
pub(super) struct Verification {
    pub(super) id: Id,
    pub(super) state: State,
    /// When the verification started.
    pub(super) started: RunTime,
    /// When the current state was entered. Unchanged between `Suspecting` and `Frozen`, and from
    /// `Disconnected` to `Reset`.
    pub(super) since: RunTime,
    /// The incarnation at which the member is suspect or down. It is included in probes so that the
    /// member can refute that status with a higher incarnation.
    pub(super) to_exceed: Option<Incarnation>,
    /// How long the member may stay suspect while its host answers.
    pub(super) max_freeze: Duration,
    pub(super) host_answer: Option<HostAnswer>,
    /// Whether a name conflict waits for the result.
    pub(super) is_name_claimed: bool,
    pub(super) has_lifeline_closed: bool,
    pub(super) probes: Retransmission,
}

/// The latest answer from a suspect's host.
#[derive(Clone, Copy, Debug)]
pub(super) struct HostAnswer {
    /// When the host first answered. A freeze is timed from then, so that an earlier partition does
    /// not shorten it, and a lifeline that closes later does not extend it.
    pub(super) first: RunTime,
    pub(super) at: RunTime,
    pub(super) route: Route,
}

/// The measurements on which deadlines depend.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    /// How long to allow for an answer from this member.
    pub(super) answer_time: Duration,
    /// How long to allow for an answer from the slowest recently probed member.
    pub(super) slowest_answer_time: Duration,
    /// The slowdown factor: normally 1, and higher while many verifications are active.
    pub(super) load: u32,
}

impl State {
    /// Returns the transition that `evidence` triggers in this state.
    pub(super) fn next(&self, evidence: Evidence, cx: &Context<'_>) -> Next {
        use DownReason::{NoResponse, ProcessExited};
        use Evidence::{
            AddressTaken, Due, HostAnswered, HostFellSilent, HostReset, LifelineEnded, NameClaimed,
            PingFailed, ProbeRefused, RelayRequested, Reported, SignOfLife, StaleReport, Suspected,
            Timeout,
        };
        use State::{
            Confirming, Contested, Disconnected, Frozen, Idle, Probing, Refused, Reset, Returning,
            Suspecting, Waiting,
        };

        let state = match (self, evidence) {
            // Transitions for a member that stops answering.
            (Idle, Suspected) => Waiting,
            (Idle | Waiting, Due | NameClaimed | StaleReport(_)) => Probing,
            (Idle | Waiting | Probing, PingFailed)
            | (Probing | Disconnected(_) | Contested, Timeout) => Suspecting(Host::Silent),
            (Suspecting(Host::Silent), Timeout) => return Next::Detected(NoResponse),

            // Transitions for a process exit.
            (Idle | Waiting | Probing, LifelineEnded(lifeline)) => Disconnected(lifeline),
            (Suspecting(_) | Frozen, LifelineEnded(Lifeline::Closed)) => {
                Disconnected(Lifeline::Closed)
            }
            (Disconnected(lifeline), ProbeRefused) => Refused(*lifeline),
            // A reset takes the place of a refusal where ICMP is dropped or rate-limited.
            (Disconnected(Lifeline::Closed), HostReset) => Reset,
            (Reset, ProbeRefused | Timeout) => Refused(Lifeline::Closed),
            (Probing | Suspecting(_) | Frozen, ProbeRefused) if !cx.config.lifelines => {
                Refused(Lifeline::NeverOpen)
            }
            // A relay request shows that another node cannot reach the member either, so treat it
            // as confirmation. In the `kill-one` scenario, this cuts the time to detect a
            // killed process from 0.1 s to 0.01 s.
            (Refused(Lifeline::Closed), RelayRequested)
            | (Refused(_) | Suspecting(Host::Refuses), Timeout) => {
                return Next::Detected(ProcessExited);
            }

            // Transitions for a frozen process.
            (Suspecting(Host::Silent), HostAnswered(_)) => Frozen,
            (Suspecting(Host::Silent) | Frozen, ProbeRefused) => Suspecting(Host::Refuses),
            (Frozen, AddressTaken | HostFellSilent) => Suspecting(Host::Silent),
            (Frozen, Timeout) => return Next::Detected(DownReason::Frozen),

            // Ignore the report, because the host still answers this node. Otherwise one broken
            // link would make every node give up early on a frozen member.
            (Frozen | Contested, Reported(_, cause)) if cause.reason == NoResponse => {
                return Next::Stay;
            }
            (Confirming(cause), HostAnswered(_)) if cause.reason != DownReason::Frozen => Contested,

            // Transitions for a failure reported by another node.
            (Reset | Refused(_), Reported(_, cause)) => return Next::Confirmed(cause),
            (
                Idle | Waiting | Probing | Disconnected(_) | Suspecting(_) | Frozen | Contested,
                Reported(_, cause),
            ) => Confirming(cause),
            (Confirming(cause), ProbeRefused | HostReset) if cause.reason == ProcessExited => {
                return Next::Confirmed(cause.clone());
            }
            (Confirming(cause), Timeout) => return Next::Confirmed(cause.clone()),

            // Transitions for a down member that may have recovered.
            (Idle, SignOfLife) => Returning,
            (Returning, SignOfLife) => return Next::CancelBackoff,
            (Returning, Timeout) => Idle,

            _ => return Next::Stay,
        };
        Next::Enter(state)
    }

    /// Returns whether this node suspects the member based on its own probes.
    pub(super) const fn is_suspicion(&self) -> bool {
        matches!(self, Self::Suspecting(_) | Self::Frozen)
    }
}

impl Verification {
    /// Enters `state` and restarts the timeout, unless the state continues the previous one.
    pub(super) fn enter(&mut self, state: State, cx: &mut Context<'_>) {
        let old = std::mem::replace(&mut self.state, state);
        if old.is_suspicion() && self.state.is_suspicion() {
            return;
        }
        if self.state == State::Reset {
            return;
        }
        let starts_probing = old == State::Waiting && !self.state.is_suspicion();
        if starts_probing || matches!(self.state, State::Disconnected(_)) {
            self.probes = Retransmission::new(cx);
        }
        self.since = cx.run_time();
        self.probes.due = self.since;
    }

    pub(super) fn note_host_answer(&mut self, route: Route, cx: &Context<'_>) {
        let at = cx.run_time();
        let first = self.host_answer.map_or(at, |earlier| earlier.first);
        self.host_answer = Some(HostAnswer { first, at, route });
    }

    /// Returns for how long this node has seen the evidence for `reason`.
    pub(super) fn silence(&self, reason: DownReason, cx: &Context<'_>) -> Duration {
        let since = match (reason, self.host_answer) {
            (DownReason::NoResponse, Some(answer)) => answer.at,
            (DownReason::Frozen, Some(answer)) => answer.first.min(self.probes.first_sent),
            _ => self.probes.first_sent,
        };
        cx.run_time() - since
    }

    /// Returns when the current state times out, or `None` for `Idle` and `Waiting`.
    pub(super) fn deadline(&self, pace: Pace, cx: &Context<'_>) -> Option<RunTime> {
        let Pace { answer_time, slowest_answer_time, load } = pace;
        let settings = &cx.config.detector;
        let deadline = match &self.state {
            State::Idle | State::Waiting => return None,
            State::Probing | State::Disconnected(_) | State::Contested => {
                self.since + settings.probe_period
            }
            State::Reset => self.since + settings.probe_timeout,
            State::Refused(_) => {
                self.since + settings.probe_timeout.min(answer_time * RELAYED_ANSWER_TIMES)
            }
            State::Suspecting(_) => {
                let end = self.end_of_suspicion(self.since, settings.suspicion_timeout, cx);
                let Some(answer) = self.host_answer else { return Some(end) };
                // The host answered earlier, so wait until it has been silent for a full
                // `down_after`, but no longer than a frozen member would be given. The host needs
                // time to answer again, or a freeze would be reported as "no response".
                let silence = settings.down_after().max(HOST_SILENCE_TIMEOUT * 2);
                let latest = self.end_of_freeze(cx).max(self.since + answer_time);
                end.max(answer.at + silence).min(latest)
            }
            State::Frozen => self.end_of_freeze(cx),
            // If the process really exited, a refusal or reset confirms it before this deadline.
            State::Confirming(cause) if is_early_exit_report(cause, settings) => {
                self.since + settings.probe_timeout
            }
            State::Confirming(_) if self.was_report_expected(settings) => {
                self.since + answer_time * load
            }
            // This node may have no RTT sample for the member, so allow enough time for a distant
            // member to answer (see the `heal-with-distant-members` scenario).
            State::Confirming(_) => {
                let expected = answer_time * load * UNEXPECTED_REPORT_ANSWER_TIMES;
                self.since + expected.max(slowest_answer_time).max(settings.suspect_probe_interval)
            }
            // Accept the member back only if it answers promptly. A member on a very slow link
            // would otherwise flap between up and down (see the `bloated-link` scenario).
            State::Returning => self.since + settings.max_round_trip(),
        };
        Some(deadline)
    }

    /// Returns whether the member had been in doubt for a probe period when the report that is
    /// being confirmed arrived.
    pub(super) fn was_report_expected(&self, settings: &Detector) -> bool {
        self.since - self.started >= settings.probe_period
    }

    fn end_of_freeze(&self, cx: &Context<'_>) -> RunTime {
        let since = self.host_answer.map_or(self.since, |answer| answer.first);
        self.end_of_suspicion(since, self.max_freeze, cx)
    }

    /// Returns when a suspicion expires: after `timeout`, or later if the member is slow or the
    /// fault may be local.
    fn end_of_suspicion(&self, since: RunTime, timeout: Duration, cx: &Context<'_>) -> RunTime {
        let health = &cx.local.health;
        let mut start = since;
        // If the member's ack was late, its refutation will be late too, so start the timeout from
        // the ack. Without this, a member that takes 2.4 s to read from its socket is declared
        // down.
        if let Some(answered) = self.probes.last_answer {
            start = start.max(answered);
        }
        // If this node is receiving nothing at all, the fault is probably local, so restart the
        // timeout rather than declare every member down. A node with a single peer is exempt, since
        // it cannot tell which side has failed.
        if let Some(deaf) = health.last_deaf(cx.now)
            && cx.members.up() > 1
        {
            start = start.max(deaf);
        }
        let longest = timeout.max(cx.config.detector.longest_suspicion());
        // Extend the timeout by this node's own receive lag. Without this, members that take 1.9 s
        // to read from their sockets declare each other down.
        (start + timeout + health.lateness()).min(since + longest)
    }
}

/// Returns how long `member` may be frozen: as long as it has announced, but at least this node's
/// `down_after`.
pub(super) fn max_freeze(member: &Entry, settings: &Detector) -> Duration {
    member.max_freeze().max(settings.down_after())
}

/// Returns whether a process exit was reported before the member had a full `probe_timeout` to
/// answer, so that this node must allow that time. If each hop of the broadcast allowed it again,
/// a crashed container whose network is gone would not be known within a second.
pub(super) fn is_early_exit_report(cause: &DownCause, settings: &Detector) -> bool {
    cause.reason == DownReason::ProcessExited && cause.silence < settings.probe_timeout
}

/// Returns whether a reporter has waited less than this node would, because it has a shorter
/// `down_after`. Otherwise the least patient node would decide for the whole cluster.
pub(crate) fn is_premature(cause: &DownCause, member: &Entry, settings: &Detector) -> bool {
    // Allow for one interval of jitter, so that equal settings do not look shorter.
    let probing = settings.probe_period.saturating_sub(settings.suspect_probe_interval);
    match cause.reason {
        DownReason::NoResponse => cause.silence < probing + settings.suspicion_timeout,
        DownReason::Frozen => cause.silence < max_freeze(member, settings),
        DownReason::ProcessExited | DownReason::Restarted => false,
    }
}
