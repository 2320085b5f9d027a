//! The verifier decides which members to probe again, which to suspect, and when a suspect is down.
//!
//! One member is probed in each probe period. Every second probe is one of foca, which suspects the member if no answer comes.
//! The others go to the *successor* of this node, which is always the first alive member after its own name hash. foca does not
//! know of these: only this module waits for their answers. Two rules go beyond that:
//!
//! 1. A probe is repeated until it is answered: `retransmission`.
//! 2. A suspect is told of the suspicion until it refutes it, and time in which this node hears nobody does not count:
//!    `suspicion`.
//!
//! Not everybody probes a suspect: `selection` says who does.
//!
//! One [`Verification`] stands for each member that this node probes or suspects. Some begin between foca's probes: a
//! lifeline has ended (`crashes`), another node holds the member down, or many others have failed.
//!
//! ```text
//! foca sends a Ping; without an answer it is sent again. At the probe timeout foca asks relays. After that, every fourth
//! Ping goes through relays, too.
//!   no answer for a probe period ──> suspect: each Ping now tells the member so
//!     the member answers with a higher incarnation ──> alive
//!     no answer for a suspicion timeout ──> down
//!     another node has found the member down, and no answer comes at once ──> down
//! Another node says that a member is down which this node does not suspect: if it is a verifier, it probes the member, and tells it so.
//! Otherwise it probes once, and waits for a refutation.
//! The lifeline to the member has ended, and its host refuses a Ping, because no process listens there.
//!   another node has asked for a relayed Ping ──> crashed
//!   three Pings are refused, and no relay reaches the member ──> down, also if the lifeline could not be opened
//! ```

mod crashes;
mod host_probe;
mod relays;
mod retransmission;
mod rtt;
mod selection;
mod suspicion;
mod unverified;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::context::{Action, Context, FirstPing, Timer};
use crate::limit::OncePer;
use crate::membership::{AckDelays, StatusChange};
use crate::types::{Id, Incarnation, Index, NameHash, ProbeNumber, Status};
use crate::{Detector as Settings, Instant, MemberState, Usage};
use crashes::{QUICK_PING_INTERVAL, QUICK_PINGS, RELAY_REQUEST_LIFETIME, RefusedPings};
use host_probe::{Kernels, contradicts_busy};
use relays::Relays;
use rtt::{MemberRoundTrips, RoundTrips};
use suspicion::Suspicion;
use unverified::UnverifiedSweep;

pub(crate) use retransmission::Reached;

/// The maximum number of members that are probed at the same time.
pub(crate) const MAX_PROBED: usize = 256;

/// If more are probed, each of them is probed less often.
const PROBE_BACKOFF_THRESHOLD: usize = 32;

/// How many of them are kept free for probes, when suspicions of others take the rest.
const RESERVED_PROBE_SLOTS: usize = 16;

/// The time between the probes to two suspects after a restart of all suspicions.
const RESTART_STAGGER: Duration = Duration::from_millis(5);

/// A member that this node probes or suspects.
#[derive(Debug)]
struct Verification {
    id: Id,
    /// All probes carry it, and so do their answers.
    number: ProbeNumber,
    /// The incarnation that is probed or suspected.
    incarnation: Incarnation,
    /// When the first probe was sent, or when another node reported the suspicion.
    begun: Instant,
    pings_sent: u32,
    /// Whether foca has begun it, and says when it has failed.
    is_by_foca: bool,
    /// The one timer of this verification.
    next: Instant,
    suspicion: Option<Suspicion>,
    /// Since when another node holds the member down in this incarnation, and this node does not suspect it. The probes
    /// tell it that.
    accused_since: Option<Instant>,
    /// Whether the suspicion of this node ends soon.
    is_final_attempt: bool,
    /// The next relays are the members that follow this name hash.
    relays_after: NameHash,
    refused: RefusedPings,
    /// Whether an open lifeline to the member has ended.
    lifeline_lost: bool,
}

/// The verifications, and how long answers take.
#[derive(Debug)]
pub(crate) struct Verifier {
    verifications: BTreeMap<Index, Verification>,
    /// In how many of them this node probes the member itself.
    active: usize,
    /// The timers of all verifications.
    due: BTreeSet<(Instant, Index)>,
    /// The number of the last verification outside of foca's probes. foca numbers those, so the verifications of two members may have
    /// the same number.
    number: ProbeNumber,
    round_trips: RoundTrips,
    ack_delays: AckDelays,
    pub(crate) member_rtts: MemberRoundTrips,
    /// Members that others could not reach a moment ago.
    relay_requests: OncePer<Index>,
    relays: Relays,
    /// Members that this node would watch by a lifeline, but cannot.
    pub(crate) without_lifeline: Vec<Index>,
    /// How many probes have failed since the last answer.
    failed_in_a_row: u32,
    /// The last member that was probed because others did not answer.
    last_extra_probe: Option<NameHash>,
    sweep: UnverifiedSweep,
    kernels: Kernels,
}

impl Verifier {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            verifications: BTreeMap::new(),
            active: 0,
            due: BTreeSet::new(),
            number: 0,
            round_trips: RoundTrips::new(settings.probe_timeout),
            ack_delays: AckDelays::default(),
            member_rtts: MemberRoundTrips::default(),
            relay_requests: OncePer::new(RELAY_REQUEST_LIFETIME, MAX_PROBED),
            relays: Relays::default(),
            without_lifeline: Vec::new(),
            failed_in_a_row: 0,
            last_extra_probe: None,
            sweep: UnverifiedSweep::default(),
            kernels: Kernels::default(),
        }
    }

    /// Returns the usage of the verifications, of those in which this node probes the member itself, of the members that others
    /// could not reach, and of the relays.
    pub(crate) fn usage(&self, places: usize) -> [Usage; 5] {
        [
            self.kernels.usage(),
            Usage::new("inquiries", self.verifications.len(), places + MAX_PROBED),
            Usage::new("members_asked", self.active, MAX_PROBED),
            self.relay_requests.usage("doubted"),
            self.relays.usage(),
        ]
    }

    /// The first Ping of a probe has been sent. If too many members are being probed, it is not repeated, and only foca waits for
    /// an answer.
    pub(crate) fn probe_started(&mut self, ping: &FirstPing, cx: &mut Context<'_>) {
        if self.active < MAX_PROBED {
            self.begin(ping.to, Some(ping), cx);
        }
        self.set_timer(cx);
    }

    /// Probes a member outside of foca's probes. Returns false if it is being probed or there is no room.
    fn start_verification(&mut self, id: Id, cx: &Context<'_>) -> bool {
        self.has_room() && self.begin(id, None, cx)
    }

    /// Like `start_verification`, but may use the slots reserved for probes.
    fn start_urgent_verification(&mut self, id: Id, cx: &Context<'_>) -> bool {
        self.active < MAX_PROBED && self.begin(id, None, cx)
    }

    /// Returns whether there is room outside of the places that are kept free for probes.
    fn has_room(&self) -> bool {
        self.active < MAX_PROBED - RESERVED_PROBE_SLOTS
    }

    /// Begins a verification, unless the member is being probed. `sent` is the first Ping of a probe, which is on its way already.
    fn begin(&mut self, id: Id, sent: Option<&FirstPing>, cx: &Context<'_>) -> bool {
        let Some(entry) = cx.members.exactly(&id) else { return false };
        if self.is_probing(&id) {
            return false;
        }
        let number = match sent {
            Some(ping) => ping.number,
            None => self.next_number(),
        };
        let mut verification = Verification::new(id, number, entry.status.incarnation, cx);
        if let Some(ping) = sent {
            verification.is_by_foca = ping.is_by_foca;
            verification.pings_sent = 1;
            verification.next = cx.now + self.round_trips.timeout();
        }
        if entry.state() == MemberState::Suspect {
            // It must be told of the suspicion, and the first Ping of a probe does not do that.
            verification.next = cx.now;
            let known = self.verification(&id).and_then(|known| known.suspicion);
            let suspected_at = known.map_or(cx.now, |known| known.suspected_at);
            // It has one probe period to answer before the suspicion timeout starts.
            let timeout_starts = cx.now + cx.config.detector.probe_period;
            verification.suspicion = Some(Suspicion::new(suspected_at, timeout_starts));
        }
        self.insert(verification);
        true
    }

    fn next_number(&mut self) -> ProbeNumber {
        self.number = self.number.wrapping_add(1);
        self.number
    }

    /// The member table has changed. A suspect stays under verification until it refutes the suspicion or is down.
    pub(crate) fn on_change(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        let index = change.id.index;
        if change.status.state == MemberState::Suspect {
            self.suspected(change.id, change.status.incarnation, cx);
        } else if self.verifications.get(&index).is_some_and(|known| known.suspicion.is_some()) {
            self.remove(index);
        }
        self.set_timer(cx);
    }

    /// Returns whether this node probes the member now.
    fn is_probing(&self, id: &Id) -> bool {
        self.verification(id).is_some_and(Verification::is_active)
    }

    /// Forgets a member.
    pub(crate) fn forget(&mut self, index: Index) {
        self.member_rtts.forget(index);
        self.relays.forget(index);
        self.remove(index);
    }

    /// Restarts all verifications, because others have ignored the Pings of the last session of this node.
    pub(crate) fn restart(&mut self, cx: &mut Context<'_>) {
        let mut begins = cx.now;
        for mut verification in self.take_all() {
            // Probing all at the same moment would be a burst.
            begins = begins + RESTART_STAGGER;
            verification.begun = begins;
            verification.next = begins;
            verification.pings_sent += 1;
            if let Some(old) = verification.suspicion {
                let new = Suspicion::new(begins, begins);
                verification.suspicion = Some(Suspicion { is_active: old.is_active, ..new });
            }
            if !verification.is_active() {
                verification.next = begins + cx.config.detector.suspicion_timeout;
            }
            self.insert(verification);
        }
        self.set_timer(cx);
    }

    /// This process was stopped for `late`. That time does not count. The time before does, because a node that is
    /// stopped again and again must still find members down.
    pub(crate) fn shift(&mut self, late: Duration) {
        for mut verification in self.take_all() {
            verification.begun = verification.begun + late;
            verification.next = verification.next + late;
            if let Some(suspicion) = &mut verification.suspicion {
                suspicion.timeout_starts = suspicion.timeout_starts + late;
            }
            // The answer to the last probe may have waited, so it does not measure a round trip.
            verification.pings_sent += 1;
            self.insert(verification);
        }
    }

    /// Handles all verifications that are due.
    pub(crate) fn timeout(&mut self, cx: &mut Context<'_>) {
        self.relays.members_probed = self.active;
        while let Some(&(at, index)) = self.due.first()
            && at <= cx.now
        {
            let Some(mut verification) = self.remove(index) else { continue };
            if self.next_step(&mut verification, cx) {
                self.insert(verification);
            }
        }
        self.set_timer(cx);
    }

    /// Takes the next step of a verification: finds the member suspect or down, or probes it again. Returns false if the verification has
    /// ended.
    fn next_step(&mut self, verification: &mut Verification, cx: &mut Context<'_>) -> bool {
        let Some(entry) = cx.members.exactly(&verification.id) else { return false };
        let status = entry.status;
        if !status.is_up() {
            return false;
        }
        if !verification.is_active() {
            return self.waited_for_others(verification, status, cx);
        }
        if status.state == MemberState::Alive && status.incarnation > verification.incarnation {
            // It has refuted the suspicion of another node meanwhile, so it was there.
            return false;
        }
        if self.has_process_ended(verification, cx) {
            self.found_crash(verification.id, status.incarnation, cx);
            return false;
        }
        if verification.suspicion.is_none()
            && cx.now >= verification.probe_ends(&cx.config.detector)
        {
            verification.suspect(cx);
            let suspect = Status::new(MemberState::Suspect, status.incarnation);
            cx.act(Action::Apply(verification.id, suspect));
            self.probe_failed(verification.id, cx);
        }
        let mut end = match verification.suspicion {
            None => verification.probe_ends(&cx.config.detector),
            Some(suspicion) => self.suspicion_deadline(&suspicion, &verification.id, cx),
        };
        if let Some(suspicion) = verification.suspicion
            && suspicion.is_busy
            && !contradicts_busy(verification, cx)
        {
            end = end.max(host_probe::busy_until(suspicion.suspected_at, cx));
        }
        if cx.now >= end {
            let incarnation = status.incarnation.max(verification.incarnation);
            cx.act(Action::Apply(verification.id, Status::new(MemberState::Down, incarnation)));
            return false;
        }
        verification.is_final_attempt = match verification.suspicion {
            // Many nodes suspect it then. One of them has made the last call.
            Some(suspicion) if suspicion.is_reported_down => false,
            Some(_) => cx.now + cx.config.detector.probe_timeout >= end,
            None => false,
        };
        verification.probe(&self.relays, cx);
        self.probe_host_of_suspect(verification, cx);
        verification.next = end.min(cx.now + self.wait_after_ping(verification, cx));
        true
    }

    /// Returns how long to wait for an answer to the last Ping.
    fn wait_after_ping(&self, verification: &Verification, cx: &Context<'_>) -> Duration {
        if verification.lifeline_lost && verification.pings_sent <= QUICK_PINGS {
            return QUICK_PING_INTERVAL;
        }
        if verification.refused.count > 0 {
            return self.answer_time();
        }
        if verification.is_busy() {
            return host_probe::BUSY_PING_INTERVAL;
        }
        if verification.suspicion.is_some() {
            let many = self.relays.members_probed.div_ceil(PROBE_BACKOFF_THRESHOLD).max(1);
            return cx.config.detector.ask_period * u32::try_from(many).unwrap_or(1);
        }
        self.round_trips.wait_after(verification.pings_sent)
    }

    fn verification(&self, id: &Id) -> Option<&Verification> {
        self.verifications.get(&id.index).filter(|verification| verification.id == *id)
    }

    /// Returns the verification to which an answer with this probe number belongs.
    fn verification_mut(&mut self, id: &Id, number: ProbeNumber) -> Option<&mut Verification> {
        let verification = self.verifications.get_mut(&id.index)?;
        if verification.id == *id && verification.number == number {
            Some(verification)
        } else {
            None
        }
    }

    fn insert(&mut self, verification: Verification) {
        let index = verification.id.index;
        self.remove(index);
        self.due.insert((verification.next, index));
        self.active += usize::from(verification.is_active());
        self.verifications.insert(index, verification);
    }

    /// Takes out all verifications and their timers.
    fn take_all(&mut self) -> Vec<Verification> {
        self.due.clear();
        self.active = 0;
        std::mem::take(&mut self.verifications).into_values().collect()
    }

    fn remove(&mut self, index: Index) -> Option<Verification> {
        let verification = self.verifications.remove(&index)?;
        self.due.remove(&(verification.next, index));
        self.active -= usize::from(verification.is_active());
        Some(verification)
    }

    /// Goes on with a verification at `at`, if its timer is not due before.
    fn wake_by(&mut self, index: Index, at: Instant) {
        if let Some(mut verification) = self.remove(index) {
            verification.next = verification.next.min(at);
            self.insert(verification);
        }
    }

    fn set_timer(&self, cx: &mut Context<'_>) {
        match self.due.first() {
            Some(&(at, _)) => cx.timers.set(Timer::Verifier, at),
            None => cx.timers.clear(Timer::Verifier),
        }
    }
}

impl Verification {
    fn new(id: Id, number: ProbeNumber, incarnation: Incarnation, cx: &Context<'_>) -> Self {
        Self {
            id,
            number,
            incarnation,
            begun: cx.now,
            pings_sent: 0,
            is_by_foca: false,
            next: cx.now,
            suspicion: None,
            accused_since: None,
            is_final_attempt: false,
            relays_after: cx.local.hash,
            refused: RefusedPings::default(),
            lifeline_lost: false,
        }
    }

    /// Returns whether this node probes the member itself.
    fn is_active(&self) -> bool {
        self.suspicion.is_none_or(|suspicion| suspicion.is_active)
    }
}
