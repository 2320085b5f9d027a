//! The verifier decides when a member is down, and when it is back.
//!
//! Each member in doubt has one [`Verification`]. [`Evidence`] and deadlines move it from state to state, and an answer ends it.
//!
//! | file | subject |
//! |---|---|
//! | `state` | the states, their transitions and their deadlines: the whole decision |
//! | `probing` | how often a member is probed in each state |
//! | `retransmission` | the copies of one probe, and the choice of relays |
//! | `ping` | the retransmission of foca's Ping |
//! | `host_probe` | whether the host of a suspect is up |
//! | `rtt` | round-trip times |
//! | `latency` | the warning about a member that is too distant for the settings |
//!
//! This file keeps the verifications and their timer.

mod host_probe;
mod latency;
mod ping;
mod probing;
mod retransmission;
mod rtt;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::context::{Action, Context, Timer};
use crate::membership::{Entry, RunTime, StatusChange};
use crate::types::{Id, Index, NameHash, Status};
use crate::wire::ProbeAck;
use crate::{Detector as Settings, DownCause, DownReason, MemberState, ProbeId, Usage};
use host_probe::HostProbes;
use latency::LatencyCheck;
use ping::OpenPing;
use retransmission::Retransmission;
use rtt::{MemberRoundTrips, RoundTrips};
use state::{Next, Pace, State, Verification};

pub(crate) use state::{Evidence, Lifeline};

/// While this node probes so many members, it starts no further probes of its own accord.
const MAX_ACTIVE: usize = 256;

/// For each so many members that it probes, it probes them less often. That bounds the rate of probes.
const ACTIVE_PER_LOAD: usize = 32;

/// How many further members are probed when a probe has failed, because many hosts may have died together. Without them,
/// `crash-most` takes 18 s instead of 8 s.
const PROBES_PER_FAILURE: usize = 2;

/// How many members that have never answered are probed at once, to make room in the member table.
const UNVERIFIED_BATCH: usize = 64;

/// The way on which an answer came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    Direct,
    Relay(Id),
}

/// An answer that this node has waited for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answer {
    /// The time since the first copy of the probe, if this is the first answer and came directly.
    pub(crate) delay: Option<Duration>,
}

#[derive(Debug)]
pub(crate) struct Verifier {
    verifications: BTreeMap<Index, Verification>,
    /// When each verification is due.
    due: BTreeSet<(RunTime, Index)>,
    /// The number of verifications that are not Waiting.
    active: usize,
    ping: Option<OpenPing>,
    round_trips: RoundTrips,
    pub(crate) member_rtts: MemberRoundTrips,
    latency: LatencyCheck,
    host_probes: HostProbes,
    /// The last relay through which an answer came.
    last_relay: Option<Id>,
    /// The last member that was probed out of turn.
    last_extra_probe: Option<NameHash>,
}

impl Verifier {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            verifications: BTreeMap::new(),
            due: BTreeSet::new(),
            active: 0,
            ping: None,
            round_trips: RoundTrips::new(settings),
            member_rtts: MemberRoundTrips::default(),
            latency: LatencyCheck::default(),
            host_probes: HostProbes::new(settings),
            last_relay: None,
            last_extra_probe: None,
        }
    }

    /// `places` is the size of the member table.
    pub(crate) fn usage(&self, places: usize) -> [Usage; 3] {
        let [probed, answered] = self.host_probes.usage();
        [Usage::new("verifications", self.verifications.len(), places), probed, answered]
    }

    /// Handles evidence about a member.
    pub(crate) fn handle(&mut self, id: Id, evidence: Evidence, cx: &mut Context<'_>) {
        let Some(member) = cx.members.exactly(&id) else { return };
        let applies = match evidence {
            Evidence::SignOfLife => member.state() == MemberState::Down && self.active < MAX_ACTIVE,
            Evidence::Due => member.is_up() && self.active < MAX_ACTIVE,
            _ => member.is_up(),
        };
        if !applies {
            return;
        }
        let mut verification = match self.remove(id.index) {
            Some(known) => known,
            None => idle(id, cx),
        };
        self.advance(&mut verification, member, evidence, cx);
        self.insert(verification);
        self.set_timer(cx);
    }

    /// The member table has changed. A refutation ends the verification, and so does any change of who is up.
    pub(crate) fn on_change(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        let index = change.id.index;
        let to_exceed = self.verifications.get(&index).and_then(|known| known.to_exceed);
        let is_refuted = to_exceed.is_some_and(|accused| change.status.incarnation > accused);
        if change.changes_who_is_up {
            self.remove(index);
        } else if is_refuted && let Some(verification) = self.remove(index) {
            refuted(&verification, cx);
        }
        if change.status.state == MemberState::Suspect {
            self.handle(change.id, Evidence::Suspected, cx);
        }
        self.set_timer(cx);
    }

    /// A member has answered a probe. Returns none if the answer belongs to no verification.
    pub(crate) fn handle_ack(
        &mut self,
        id: Id,
        ack: ProbeAck,
        route: Route,
        cx: &mut Context<'_>,
    ) -> Option<Answer> {
        if route == Route::Direct {
            self.latency.probe_answered(id, ack.token, cx);
        }
        if self.verifications.get(&id.index)?.probes.token != ack.token {
            return None;
        }
        let mut verification = self.remove(id.index)?;
        let mut answer = self.note_answer(&mut verification.probes, route, cx);
        let alive = Action::Apply(id, Status::new(MemberState::Alive, ack.incarnation));
        match verification.to_exceed {
            None => {
                self.measure_round_trip(id, &verification.probes, answer);
                cx.act(alive);
            }
            Some(accused) if ack.incarnation > accused => {
                // The member may have been away, so the delay says nothing of this node.
                answer.delay = None;
                cx.act(alive);
                refuted(&verification, cx);
            }
            // This answers a probe from before the accusation.
            Some(_) => self.insert(verification),
        }
        self.set_timer(cx);
        Some(answer)
    }

    /// A member has answered an Echo. That ends a verification without an accusation, because the member may
    /// still send its answers on a broken path (`subnet-path-breaks`).
    pub(crate) fn path_found(&mut self, id: &Id, cx: &mut Context<'_>) {
        if self.verifications.get(&id.index).is_some_and(|known| known.to_exceed.is_none()) {
            self.remove(id.index);
            self.set_timer(cx);
        }
    }

    /// The host of a member has refused a probe, because no process listens there.
    pub(crate) fn probe_refused(&mut self, probe: ProbeId, cx: &mut Context<'_>) {
        cx.counters.pings_refused += 1;
        let Some(verification) = self.verifications.get(&probe.index) else { return };
        if verification.probes.token != probe.token {
            return;
        }
        let id = verification.id;
        if let State::Disconnected(_) = verification.state {
            // A firewall may refuse for a distant member, whose answers through relays take as long.
            let delay = cx.run_time() - verification.probes.first_sent;
            self.member_rtts.note_delay(&id, delay, self.round_trips.shortest);
        }
        self.handle(id, Evidence::ProbeRefused, cx);
    }

    /// A host has answered. Returns the members there that are frozen.
    pub(crate) fn host_answered(&mut self, probe: ProbeId, cx: &mut Context<'_>) -> Vec<Id> {
        let members = cx.members;
        let host = members.at(probe.index).and_then(|member| host_probe::host_of(member, cx));
        let Some(host) = host else { return Vec::new() };
        self.host_probes.note_answer(host, cx);
        let in_doubt: Vec<Id> = self.verifications.values().map(|known| known.id).collect();
        let mut frozen = Vec::new();
        for id in in_doubt {
            let Some(member) = members.exactly(&id) else { continue };
            let is_on_host = host_probe::host_of(member, cx) == Some(host);
            if !is_on_host || host_probe::is_replaced(member, cx) {
                continue;
            }
            self.handle(id, Evidence::HostAnswered, cx);
            if self.verifications.get(&id.index).is_some_and(|known| known.state == State::Frozen) {
                frozen.push(id);
            }
        }
        frozen
    }

    /// Probes the successor of this node on the ring, and the next members while they are suspect. So each suspicion has a node that
    /// ends it, even if its accuser dies.
    pub(crate) fn probe_successor(&mut self, cx: &mut Context<'_>) {
        let members = cx.members;
        for next in members.up_after(cx.local.hash) {
            self.handle(next.id(), Evidence::Due, cx);
            if next.is_alive() {
                return;
            }
        }
    }

    /// The member table has no room for further members that have never answered. Each one that answers makes room.
    pub(crate) fn probe_unverified(&mut self, cx: &mut Context<'_>) {
        let count = UNVERIFIED_BATCH.saturating_sub(self.active);
        self.probe_out_of_turn(count, |member| member.is_alive() && !member.has_answered, cx);
    }

    /// Sends the probes that are due, and ends the states whose deadline has come.
    pub(crate) fn timeout(&mut self, cx: &mut Context<'_>) {
        self.retransmit_ping(cx);
        let now = cx.run_time();
        while let Some(&(due, index)) = self.due.first()
            && due <= now
        {
            let Some(mut verification) = self.remove(index) else { break };
            let Some(member) = cx.members.exactly(&verification.id) else { continue };
            if let Some(evidence) = self.host_probes.evidence(&verification, member, cx) {
                self.advance(&mut verification, member, evidence, cx);
            }
            if self.deadline(&verification, cx).is_some_and(|deadline| deadline <= now) {
                self.advance(&mut verification, member, Evidence::Timeout, cx);
            }
            if verification.state != State::Idle {
                self.send_probe(&mut verification, member, cx);
                self.schedule(&mut verification, cx);
                self.insert(verification);
            }
        }
        self.set_timer(cx);
    }

    /// Starts all states again, because the members have not answered this node for a reason of its own.
    pub(crate) fn restart(&mut self, cx: &Context<'_>) {
        for verification in self.verifications.values_mut() {
            verification.since = cx.run_time();
        }
    }

    /// Concludes nothing for a while, and then starts all states again.
    pub(crate) fn postpone(&mut self, cx: &mut Context<'_>) {
        self.restart(cx);
        cx.timers.set(Timer::Verifier, cx.now + cx.config.detector.ask_period);
    }

    /// The member table has forgotten a member.
    pub(crate) fn forget(&mut self, index: Index) {
        self.member_rtts.forget(index);
        self.latency.forget(index);
        self.remove(index);
    }

    /// Makes a transition, and carries out what follows from it.
    fn advance(
        &mut self,
        verification: &mut Verification,
        member: &Entry,
        evidence: Evidence,
        cx: &mut Context<'_>,
    ) {
        verification.to_exceed = verification.to_exceed.max(member.status.incarnation_to_exceed());
        if let Evidence::Reported(incarnation, _) | Evidence::StaleReport(incarnation) = evidence {
            verification.to_exceed = verification.to_exceed.max(Some(incarnation));
        }
        match evidence {
            Evidence::HostAnswered => {
                verification.host_answer = self.host_probes.fresh_answer(member, cx)
            }
            Evidence::AddressTaken | Evidence::ProbeRefused => verification.host_answer = None,
            _ => {}
        }
        let cause = match verification.state.next(evidence, cx) {
            Next::Stay => return,
            Next::ProbeNow => {
                verification.probes.due = cx.run_time();
                return;
            }
            Next::Enter(state) => return self.enter(verification, member, state, cx),
            Next::Detected(reason) => {
                cx.counters.crashes_found += u64::from(reason == DownReason::ProcessExited);
                DownCause::new(reason, cx.run_time() - verification.probes.first_sent)
            }
            Next::Confirmed(cause) => cause,
        };
        let incarnation = member.status.incarnation.max(verification.to_exceed.unwrap_or(0));
        cx.act(Action::DeclareDown(verification.id, incarnation, cause));
        verification.state = State::Idle;
    }

    fn enter(
        &mut self,
        verification: &mut Verification,
        member: &Entry,
        state: State,
        cx: &mut Context<'_>,
    ) {
        let has_probe_failed = state.is_suspicion() && !verification.state.is_suspicion();
        verification.enter(state, cx);
        if verification.state == State::Waiting {
            self.schedule(verification, cx);
        }
        if has_probe_failed {
            self.suspect(verification, member, cx);
        }
    }

    /// A member has not answered a probe. Others may have failed with it.
    fn suspect(&mut self, verification: &mut Verification, member: &Entry, cx: &mut Context<'_>) {
        let incarnation = member.status.incarnation.max(verification.to_exceed.unwrap_or(0));
        verification.to_exceed = Some(incarnation);
        cx.act(Action::Apply(member.id(), Status::new(MemberState::Suspect, incarnation)));
        cx.counters.probes_failed += 1;
        // A node that reads late sees all its probes fail. Further ones would triple its traffic (`starved-readers`).
        if cx.local.health.lateness() < cx.config.detector.probe_timeout {
            self.probe_out_of_turn(
                PROBES_PER_FAILURE,
                |other| other.is_up() && other.id() != member.id(),
                cx,
            );
        }
    }

    /// Probes the next members on the ring. Each node begins behind itself, so that together they soon probe all.
    fn probe_out_of_turn(
        &mut self,
        count: usize,
        is_wanted: impl Fn(&Entry) -> bool,
        cx: &mut Context<'_>,
    ) {
        let members = cx.members;
        let mut left = count.min(MAX_ACTIVE.saturating_sub(self.active));
        for member in members.after(self.last_extra_probe.unwrap_or(cx.local.hash)) {
            if left == 0 {
                return;
            }
            let state = self.verifications.get(&member.id().index).map(|known| &known.state);
            if is_wanted(member) && matches!(state, None | Some(State::Waiting)) {
                self.last_extra_probe = Some(member.hash());
                self.handle(member.id(), Evidence::Due, cx);
                left -= 1;
            }
        }
    }

    /// Records when a probe was answered, and which relay has worked.
    fn note_answer(
        &mut self,
        probes: &mut Retransmission,
        route: Route,
        cx: &Context<'_>,
    ) -> Answer {
        let mut answer = Answer { delay: None };
        match route {
            Route::Relay(relay) => self.last_relay = Some(relay),
            Route::Direct if probes.last_answer.is_none() => {
                answer.delay = Some(cx.run_time() - probes.first_sent)
            }
            Route::Direct => {}
        }
        probes.last_answer = Some(cx.run_time());
        answer
    }

    /// Learns from an answer how far away a member is.
    fn measure_round_trip(&mut self, id: Id, probes: &Retransmission, answer: Answer) {
        let Some(delay) = answer.delay else { return };
        self.member_rtts.note_delay(&id, delay, self.round_trips.shortest);
        // If there were several copies, the answered one is unknown (Karn's rule).
        if probes.sent == 1 {
            self.round_trips.measured(delay);
            self.member_rtts.measured(&id, delay);
            return;
        }
        // If the timeout is below the round trip, every probe has several copies. Without this
        // sample, a round trip of 300 ms would triple the idle traffic for good.
        let fastest = self.member_rtts.shortest_recent_delay();
        if fastest > self.round_trips.timeout() {
            self.round_trips.measured(fastest);
        }
    }

    /// Returns the time in which a member usually answers. It may be further away than most.
    fn answer_time(&self, id: &Id, cx: &Context<'_>) -> Duration {
        let own = self.member_rtts.last_delay(id) * 2;
        self.round_trips.timeout().max(own.min(cx.config.detector.probe_timeout))
    }

    fn deadline(&self, verification: &Verification, cx: &Context<'_>) -> Option<RunTime> {
        let slowest = self.member_rtts.longest_recent_delay() * 2;
        let pace = Pace {
            answer_time: self.answer_time(&verification.id, cx),
            slowest_answer_time: slowest.min(cx.config.detector.probe_timeout),
            load: self.load(),
        };
        verification.deadline(pace, cx)
    }

    /// Returns by which factor this node slows down, because it probes many members.
    fn load(&self) -> u32 {
        u32::try_from(1 + self.active / ACTIVE_PER_LOAD).unwrap_or(u32::MAX)
    }

    /// Sets when a verification is due: at its next probe or at its deadline.
    fn schedule(&self, verification: &mut Verification, cx: &Context<'_>) {
        let next_probe = cx.run_time() + self.probe_interval(verification, cx);
        let deadline = self.deadline(verification, cx);
        verification.probes.due = deadline.map_or(next_probe, |deadline| deadline.min(next_probe));
    }

    /// Keeps a verification, unless it is Idle.
    fn insert(&mut self, verification: Verification) {
        if verification.state == State::Idle {
            return;
        }
        let index = verification.id.index;
        self.due.insert((verification.probes.due, index));
        self.active += usize::from(verification.state != State::Waiting);
        self.verifications.insert(index, verification);
    }

    fn remove(&mut self, index: Index) -> Option<Verification> {
        let verification = self.verifications.remove(&index)?;
        self.due.remove(&(verification.probes.due, index));
        self.active -= usize::from(verification.state != State::Waiting);
        Some(verification)
    }

    fn set_timer(&self, cx: &mut Context<'_>) {
        let verification = self.due.first().map(|(due, _)| *due);
        let ping = self.ping.as_ref().map(|ping| ping.copies.due);
        match verification.into_iter().chain(ping).min() {
            Some(due) => {
                cx.timers.set(Timer::Verifier, cx.local.health.instant_of(due).max(cx.now))
            }
            None => cx.timers.clear(Timer::Verifier),
        }
    }
}

/// A member has refuted an accusation. If that came from another member, that one may hold it down, and be unable to reach it
/// (`member_that_a_firewall_lets_pass_reports_no_down`).
fn refuted(verification: &Verification, cx: &mut Context<'_>) {
    if matches!(verification.state, State::Probing | State::Confirming(_) | State::Contested) {
        cx.act(Action::Broadcast(verification.id));
    }
}

fn idle(id: Id, cx: &mut Context<'_>) -> Verification {
    let now = cx.run_time();
    let probes = Retransmission::new(cx);
    Verification {
        id,
        state: State::Idle,
        started: now,
        since: now,
        to_exceed: None,
        host_answer: None,
        probes,
    }
}
