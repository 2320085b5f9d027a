//! The states of a verification. [`State::next`] has all transitions, and [`Verification::deadline`] all times.
//!
//! Other modules only supply evidence: `host_probe`, for example, decides when a host has fallen
//! silent. protocol.md has the same table, under "Failure detection".

use std::time::Duration;

use super::retransmission::Retransmission;
use crate::context::Context;
use crate::membership::RunTime;
use crate::types::{Id, Incarnation};
use crate::{DownCause, DownReason};

/// An answer through a relay takes at most so many answer times.
const RELAYED_ANSWER_TIMES: u32 = 3;

/// A report that comes as a surprise is checked for so many answer times. With one, a quarter of the runs of `short-split-loss`
/// have a false Down.
const UNEXPECTED_REPORT_ANSWER_TIMES: u32 = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Nothing is in doubt. No verification is kept in this state.
    Idle,
    /// Another member suspects it. This node probes it rarely, in case it has missed the refutation.
    Waiting,
    /// This node probes it.
    Probing,
    /// The lifeline to it has ended, or could not be opened.
    Disconnected(Lifeline),
    /// Its lifeline has ended, and its host refuses probes.
    Refused(Lifeline),
    /// It has not answered a probe of this node.
    Suspecting(Host),
    /// It is suspect, and its host answers.
    Frozen,
    /// Another member reports it down.
    Confirming(DownCause),
    /// Another member reports no response, but its host answers this node.
    Contested,
    /// It is down, and shows a sign of life.
    Returning,
}

/// Whether a lifeline had been open before it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifeline {
    Closed,
    NeverOpen,
}

/// What the host of a suspect does with probes. A frozen process keeps its port, so its host refuses none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Host {
    Silent,
    Refuses,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// It is the member's turn on the ring, or a probe of another member has failed.
    Due,
    /// The member table has a new suspicion.
    Suspected,
    /// foca's Ping has no answer.
    PingFailed,
    LifelineEnded(Lifeline),
    /// The host says that no process listens on the member's port.
    ProbeRefused,
    /// Another member cannot reach it either, and asks this node to relay a probe.
    RelayRequested,
    HostAnswered,
    /// The host has stopped answering, for longer than its kernel's rate limit explains.
    HostFellSilent,
    /// Another member has its address by now, so its host answers for that one.
    AddressTaken,
    /// The page of another member has it down in this incarnation. That may be as old as a partition.
    StaleReport(Incarnation),
    /// Another member has just detected or confirmed that it is down in this incarnation.
    Reported(Incarnation, DownCause),
    /// A member that is down has sent a datagram, or is up on a page.
    SignOfLife,
    /// The deadline of the state has come.
    Timeout,
}

/// The result of a transition.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Stay,
    /// The state goes on, and the next probe is due at once.
    ProbeNow,
    Enter(State),
    /// This node has detected the failure.
    Detected(DownReason),
    /// This node has confirmed the report of another member.
    Confirmed(DownCause),
}

/// A member that is in doubt. An answer ends the verification, if it has an incarnation above `to_exceed`.
#[derive(Debug)]
pub(super) struct Verification {
    pub(super) id: Id,
    pub(super) state: State,
    /// Since when the member is in doubt.
    pub(super) started: RunTime,
    /// Since when it is in this state. Frozen continues the time of Suspecting.
    pub(super) since: RunTime,
    /// The incarnation in which the member is suspect or down. The probes tell it so.
    pub(super) to_exceed: Option<Incarnation>,
    pub(super) host_answer: Option<HostAnswer>,
    pub(super) probes: Retransmission,
}

/// The last answer of a suspect's host.
#[derive(Clone, Copy, Debug)]
pub(super) struct HostAnswer {
    pub(super) at: RunTime,
    /// Until when the answer also counts for new suspicions.
    pub(super) fresh_until: RunTime,
    /// When the host of a frozen member is probed again.
    pub(super) recheck: RunTime,
}

/// The measurements on which deadlines depend.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    /// The time in which this member usually answers.
    pub(super) answer_time: Duration,
    /// The same for the most distant member that this node has recently probed.
    pub(super) slowest_answer_time: Duration,
    /// 1, or more if this node probes many members.
    pub(super) load: u32,
}

impl State {
    /// All transitions.
    pub(super) fn next(&self, evidence: Evidence, cx: &Context<'_>) -> Next {
        use DownReason::{NoResponse, ProcessExited};
        use Evidence::{
            AddressTaken, Due, HostAnswered, HostFellSilent, LifelineEnded, PingFailed,
            ProbeRefused, RelayRequested, Reported, SignOfLife, StaleReport, Suspected, Timeout,
        };
        use State::{
            Confirming, Contested, Disconnected, Frozen, Idle, Probing, Refused, Returning,
            Suspecting, Waiting,
        };

        let state = match (self, evidence) {
            // A member falls silent.
            (Idle, Suspected) => Waiting,
            (Idle | Waiting, Due | StaleReport(_)) => Probing,
            (Idle | Waiting | Probing, PingFailed)
            | (Probing | Disconnected(_) | Contested, Timeout) => Suspecting(Host::Silent),
            (Suspecting(Host::Silent), Timeout) => return Next::Detected(NoResponse),

            // A process exits.
            (Idle | Waiting | Probing, LifelineEnded(lifeline)) => Disconnected(lifeline),
            (Suspecting(_) | Frozen, LifelineEnded(Lifeline::Closed)) => {
                Disconnected(Lifeline::Closed)
            }
            (Disconnected(lifeline), ProbeRefused) => Refused(*lifeline),
            (Probing | Suspecting(_) | Frozen, ProbeRefused) if !cx.config.lifelines => {
                Refused(Lifeline::NeverOpen)
            }
            // With the second witness, a killed process is down after 0.01 s instead of 0.1 s (`port-unreachable`).
            (Refused(Lifeline::Closed), RelayRequested)
            | (Refused(_) | Suspecting(Host::Refuses), Timeout) => {
                return Next::Detected(ProcessExited);
            }

            // A process freezes.
            (Suspecting(Host::Silent), HostAnswered) => Frozen,
            (Suspecting(Host::Silent) | Frozen, ProbeRefused) => Suspecting(Host::Refuses),
            (Frozen, AddressTaken | HostFellSilent) => Suspecting(Host::Silent),
            (Frozen, Timeout) => return Next::Detected(DownReason::Frozen),

            // The reporter cannot reach the host. Otherwise one broken link would cut a freeze short for all members.
            (Frozen | Contested, Reported(_, cause)) if cause.reason == NoResponse => {
                return Next::Stay;
            }
            (Confirming(cause), HostAnswered) if cause.reason == NoResponse => Contested,

            // Another member reports a failure.
            (Refused(_), Reported(_, cause)) => return Next::Confirmed(cause),
            (
                Idle | Waiting | Probing | Disconnected(_) | Suspecting(_) | Frozen | Contested,
                Reported(_, cause),
            ) => Confirming(cause),
            (Confirming(cause), ProbeRefused) if cause.reason == ProcessExited => {
                return Next::Confirmed(cause.clone());
            }
            (Confirming(cause), Timeout) => return Next::Confirmed(cause.clone()),

            // A member that is down may be back.
            (Idle, SignOfLife) => Returning,
            (Returning, SignOfLife) => return Next::ProbeNow,
            (Returning, Timeout) => Idle,

            _ => return Next::Stay,
        };
        Next::Enter(state)
    }

    /// Returns whether this node suspects the member by its own probes.
    pub(super) const fn is_suspicion(&self) -> bool {
        matches!(self, Self::Suspecting(_) | Self::Frozen)
    }
}

impl Verification {
    /// Changes the state, and starts its time. Suspecting and Frozen share one time.
    pub(super) fn enter(&mut self, state: State, cx: &mut Context<'_>) {
        let old = std::mem::replace(&mut self.state, state);
        if old.is_suspicion() && self.state.is_suspicion() {
            return;
        }
        let starts_probing = old == State::Waiting && !self.state.is_suspicion();
        if starts_probing || matches!(self.state, State::Disconnected(_)) {
            self.probes = Retransmission::new(cx);
        }
        self.since = cx.run_time();
        self.probes.due = self.since;
    }

    /// Returns when the state ends without an answer. Idle and Waiting have no deadline.
    pub(super) fn deadline(&self, pace: Pace, cx: &Context<'_>) -> Option<RunTime> {
        let Pace { answer_time, slowest_answer_time, load } = pace;
        let settings = &cx.config.detector;
        let deadline = match &self.state {
            State::Idle | State::Waiting => return None,
            State::Probing | State::Disconnected(_) | State::Contested => {
                self.since + settings.probe_period
            }
            State::Refused(_) => {
                self.since + settings.probe_timeout.min(answer_time * RELAYED_ANSWER_TIMES)
            }
            State::Suspecting(_) => {
                let end = self.end_of_suspicion(settings.suspicion_timeout, cx);
                let Some(answer) = self.host_answer else { return Some(end) };
                // The host of a frozen process may pause for as long as any other host.
                end.max(answer.at + settings.down_after()).min(self.end_of_freeze(cx))
            }
            State::Frozen => self.end_of_freeze(cx),
            // After a real exit, a refusal ends this much sooner.
            State::Confirming(cause) if cause.reason == DownReason::ProcessExited => {
                self.since + settings.probe_timeout
            }
            State::Confirming(_) if self.since - self.started >= settings.probe_period => {
                self.since + answer_time * load
            }
            // This node may never have probed the member, so it allows for a distant one
            // (`heal-with-distant-members`).
            State::Confirming(_) => {
                let expected = answer_time * load * UNEXPECTED_REPORT_ANSWER_TIMES;
                self.since + expected.max(slowest_answer_time).max(settings.ask_period)
            }
            // A member that answers more slowly would flap (`bloated-link`).
            State::Returning => self.since + settings.max_round_trip(),
        };
        Some(deadline)
    }

    fn end_of_freeze(&self, cx: &Context<'_>) -> RunTime {
        let settings = &cx.config.detector;
        self.end_of_suspicion(settings.busy_timeout.max(settings.suspicion_timeout), cx)
    }

    /// A suspicion lasts `timeout`, and longer if the fault may be on this node's side or the member is slow.
    fn end_of_suspicion(&self, timeout: Duration, cx: &Context<'_>) -> RunTime {
        let health = &cx.local.health;
        let mut start = self.since;
        // The member has answered a probe from before the suspicion, so its refutation is late as well. Without this, members
        // that read 2.4 s late are down.
        if let Some(answered) = self.probes.last_answer {
            start = start.max(answered);
        }
        // A deaf node would declare all others down. With a single peer, it cannot tell who is cut off.
        if let Some(deaf) = health.last_deaf(cx.now)
            && cx.members.up() > 1
        {
            start = start.max(deaf);
        }
        let longest = timeout.max(cx.config.detector.longest_suspicion());
        // Without the lateness, members that read 1.9 s late declare each other down.
        (start + timeout + health.lateness()).min(self.since + longest)
    }
}
