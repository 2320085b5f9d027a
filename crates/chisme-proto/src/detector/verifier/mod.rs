//! The failure detector decides which members to ask again, which to suspect, and when a suspicion ends.
//!
//! One member is probed in each probe period. Every second probe is one of foca, which suspects the member if no answer comes.
//! The others go to the *successor* of this node, which is always the first alive member after its own name hash. foca does not
//! know of these: only this module waits for their answers. Two rules go beyond that:
//!
//! 1. A probe is repeated until it is answered: `questions`.
//! 2. A suspect is told of the suspicion until it refutes it, and time in which this node hears nobody does not count:
//!    `suspicion`.
//!
//! Not everybody asks a suspect: `near` says who does.
//!
//! One [`Inquiry`] stands for each member that this node asks or suspects. Some begin between the probes: a
//! lifeline has ended (`crashes`), another node holds the member down, or many others have failed.
//!
//! ```text
//! foca sends a Ping; without an answer it is sent again. At the probe timeout foca asks relays. After that, every fourth
//! Ping goes through relays, too.
//!   no answer for a probe period ──> suspect: each Ping now tells the member so
//!     the member answers with a higher incarnation ──> alive
//!     no answer for a suspicion timeout ──> down
//!     another node has found the member down, and no answer comes at once ──> down
//! Another node says that a member is down which this node does not suspect: if it is near, it asks the member, and tells it so.
//! Otherwise it asks once, and waits for a refutation.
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
use crate::membership::{Lateness, StatusChange};
use crate::types::{Id, Incarnation, Index, NameHash, ProbeNumber, Status};
use crate::{Detector as Settings, Instant, MemberState, Usage};
use crashes::{DOUBTED, QUICK_PAUSE, QUICK_PINGS, RefusedPings};
use host_probe::{Kernels, contradicts_busy};
use relays::Relays;
use rtt::{PerMember, RoundTrips};
use suspicion::Suspicion;
use unverified::Invented;

pub(crate) use retransmission::Reached;

/// The maximum number of members that are asked at the same time.
pub(crate) const MAX_ASKED: usize = 256;

/// If more are asked, each of them is asked less often.
const MANY_ASKED: usize = 32;

/// How many of them are kept free for probes, when suspicions of others take the rest.
const RESERVED: usize = 16;

/// The time between the questions to two suspects after a restart of all suspicions.
const STAGGER: Duration = Duration::from_millis(5);

/// A member that this node asks or suspects.
#[derive(Debug)]
struct Inquiry {
    id: Id,
    /// All questions carry it, and so do their answers.
    number: ProbeNumber,
    /// The incarnation that is asked or suspected.
    incarnation: Incarnation,
    /// When the first question was sent, or when another node reported the suspicion.
    begun: Instant,
    questions: u32,
    /// Whether foca has begun it, and says when it has failed.
    is_by_foca: bool,
    /// The one timer of this inquiry.
    next: Instant,
    suspicion: Option<Suspicion>,
    /// Since when another node holds the member down in this incarnation, and this node does not suspect it. The questions
    /// tell it that.
    accused_since: Option<Instant>,
    /// Whether the suspicion of this node ends soon.
    is_last_call: bool,
    /// The next relays are the members that follow this name hash.
    relays_after: NameHash,
    refused: RefusedPings,
    /// Whether an open lifeline to the member has ended.
    lifeline_lost: bool,
}

/// The inquiries, and how long answers take.
#[derive(Debug)]
pub(crate) struct FailureDetector {
    inquiries: BTreeMap<Index, Inquiry>,
    /// In how many of them this node asks the member itself.
    asked: usize,
    /// The timers of all inquiries.
    due: BTreeSet<(Instant, Index)>,
    /// The number of the last inquiry outside of the probes. foca numbers those, so the inquiries of two members may have
    /// the same number.
    number: ProbeNumber,
    round_trips: RoundTrips,
    lateness: Lateness,
    pub(crate) per_member: PerMember,
    /// Members that others could not reach a moment ago.
    doubted: OncePer<Index>,
    relays: Relays,
    /// Members that this node would watch by a lifeline, but cannot.
    pub(crate) without_lifeline: Vec<Index>,
    /// How many probes have failed since the last answer.
    failed_in_a_row: u32,
    /// The last member that was asked because others did not answer.
    asked_further: Option<NameHash>,
    invented: Invented,
    kernels: Kernels,
}

impl FailureDetector {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            inquiries: BTreeMap::new(),
            asked: 0,
            due: BTreeSet::new(),
            number: 0,
            round_trips: RoundTrips::new(settings.probe_timeout),
            lateness: Lateness::default(),
            per_member: PerMember::default(),
            doubted: OncePer::new(DOUBTED, MAX_ASKED),
            relays: Relays::default(),
            without_lifeline: Vec::new(),
            failed_in_a_row: 0,
            asked_further: None,
            invented: Invented::default(),
            kernels: Kernels::default(),
        }
    }

    /// Returns the usage of the inquiries, of those in which this node asks the member itself, of the members that others
    /// could not reach, and of the relays.
    pub(crate) fn usage(&self, places: usize) -> [Usage; 5] {
        [
            self.kernels.usage(),
            Usage::new("inquiries", self.inquiries.len(), places + MAX_ASKED),
            Usage::new("members_asked", self.asked, MAX_ASKED),
            self.doubted.usage("doubted"),
            self.relays.usage(),
        ]
    }

    /// The first Ping of a probe has been sent. If too many members are being asked, it is not repeated, and only foca waits for
    /// an answer.
    pub(crate) fn probe_started(&mut self, ping: &FirstPing, cx: &mut Context<'_>) {
        if self.asked < MAX_ASKED {
            self.begin(ping.to, Some(ping), cx);
        }
        self.set_timer(cx);
    }

    /// Asks a member outside of the probes. Returns false if it is being asked or there is no room.
    fn start_inquiry(&mut self, id: Id, cx: &Context<'_>) -> bool {
        self.has_room() && self.begin(id, None, cx)
    }

    /// The same, also if only the places are left that are kept free for probes.
    fn start_urgent_inquiry(&mut self, id: Id, cx: &Context<'_>) -> bool {
        self.asked < MAX_ASKED && self.begin(id, None, cx)
    }

    /// Returns whether there is room outside of the places that are kept free for probes.
    fn has_room(&self) -> bool {
        self.asked < MAX_ASKED - RESERVED
    }

    /// Begins an inquiry, unless the member is being asked. `sent` is the first Ping of a probe, which is on its way already.
    fn begin(&mut self, id: Id, sent: Option<&FirstPing>, cx: &Context<'_>) -> bool {
        let Some(entry) = cx.members.exactly(&id) else { return false };
        if self.is_asking(&id) {
            return false;
        }
        let number = match sent {
            Some(ping) => ping.number,
            None => self.next_number(),
        };
        let mut inquiry = Inquiry::new(id, number, entry.status.incarnation, cx);
        if let Some(ping) = sent {
            inquiry.is_by_foca = ping.is_by_foca;
            inquiry.questions = 1;
            inquiry.next = cx.now + self.round_trips.timeout();
        }
        if entry.state() == MemberState::Suspect {
            // It must be told of the suspicion, and the first Ping of a probe does not do that.
            inquiry.next = cx.now;
            let known = self.inquiry(&id).and_then(|known| known.suspicion);
            let suspected_at = known.map_or(cx.now, |known| known.suspected_at);
            // It has one probe period to answer before the suspicion timeout starts.
            let timeout_starts = cx.now + cx.config.detector.probe_period;
            inquiry.suspicion = Some(Suspicion::new(suspected_at, timeout_starts));
        }
        self.insert(inquiry);
        true
    }

    fn next_number(&mut self) -> ProbeNumber {
        self.number = self.number.wrapping_add(1);
        self.number
    }

    /// The member table has changed. A suspect stays in question until it refutes the suspicion or is down.
    pub(crate) fn on_change(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        let index = change.id.index;
        if change.status.state == MemberState::Suspect {
            self.suspected(change.id, change.status.incarnation, cx);
        } else if self.inquiries.get(&index).is_some_and(|known| known.suspicion.is_some()) {
            self.remove(index);
        }
        self.set_timer(cx);
    }

    /// Returns whether this node asks the member now.
    fn is_asking(&self, id: &Id) -> bool {
        self.inquiry(id).is_some_and(Inquiry::we_ask)
    }

    /// Forgets a member.
    pub(crate) fn forget(&mut self, index: Index) {
        self.per_member.forget(index);
        self.relays.forget(index);
        self.remove(index);
    }

    /// Restarts all inquiries, because others have ignored the Pings of the last session of this node.
    pub(crate) fn restart(&mut self, cx: &mut Context<'_>) {
        let mut begins = cx.now;
        for mut inquiry in self.take_all() {
            // Asking all at the same moment would be a burst.
            begins = begins + STAGGER;
            inquiry.begun = begins;
            inquiry.next = begins;
            inquiry.questions += 1;
            if let Some(old) = inquiry.suspicion {
                let new = Suspicion::new(begins, begins);
                inquiry.suspicion = Some(Suspicion { we_ask: old.we_ask, ..new });
            }
            if !inquiry.we_ask() {
                inquiry.next = begins + cx.config.detector.suspicion_timeout;
            }
            self.insert(inquiry);
        }
        self.set_timer(cx);
    }

    /// This process was stopped for `late`. That time does not count. The time before does, because a node that is
    /// stopped again and again must still find members down.
    pub(crate) fn shift(&mut self, late: Duration) {
        for mut inquiry in self.take_all() {
            inquiry.begun = inquiry.begun + late;
            inquiry.next = inquiry.next + late;
            if let Some(suspicion) = &mut inquiry.suspicion {
                suspicion.timeout_starts = suspicion.timeout_starts + late;
            }
            // The answer to the last question may have waited, so it does not measure a round trip.
            inquiry.questions += 1;
            self.insert(inquiry);
        }
    }

    /// Handles all inquiries that are due.
    pub(crate) fn timeout(&mut self, cx: &mut Context<'_>) {
        self.relays.members_asked = self.asked;
        while let Some(&(at, index)) = self.due.first()
            && at <= cx.now
        {
            let Some(mut inquiry) = self.remove(index) else { continue };
            if self.next_step(&mut inquiry, cx) {
                self.insert(inquiry);
            }
        }
        self.set_timer(cx);
    }

    /// Takes the next step of an inquiry: finds the member suspect or down, or asks it again. Returns false if the inquiry has
    /// ended.
    fn next_step(&mut self, inquiry: &mut Inquiry, cx: &mut Context<'_>) -> bool {
        let Some(entry) = cx.members.exactly(&inquiry.id) else { return false };
        let status = entry.status;
        if !status.is_up() {
            return false;
        }
        if !inquiry.we_ask() {
            return self.waited_for_others(inquiry, status, cx);
        }
        if status.state == MemberState::Alive && status.incarnation > inquiry.incarnation {
            // It has refuted the suspicion of another node meanwhile, so it was there.
            return false;
        }
        if self.is_gone(inquiry, cx) {
            self.found_crash(inquiry.id, status.incarnation, cx);
            return false;
        }
        if inquiry.suspicion.is_none() && cx.now >= inquiry.probe_ends(&cx.config.detector) {
            inquiry.suspect(cx);
            let suspect = Status::new(MemberState::Suspect, status.incarnation);
            cx.act(Action::Apply(inquiry.id, suspect));
            self.probe_failed(inquiry.id, cx);
        }
        let mut end = match inquiry.suspicion {
            None => inquiry.probe_ends(&cx.config.detector),
            Some(suspicion) => self.end_of(&suspicion, &inquiry.id, cx),
        };
        if let Some(suspicion) = inquiry.suspicion
            && suspicion.is_busy
            && !contradicts_busy(inquiry, cx)
        {
            end = end.max(host_probe::busy_until(suspicion.suspected_at, cx));
        }
        if cx.now >= end {
            let incarnation = status.incarnation.max(inquiry.incarnation);
            cx.act(Action::Apply(inquiry.id, Status::new(MemberState::Down, incarnation)));
            return false;
        }
        inquiry.is_last_call = match inquiry.suspicion {
            // Many nodes suspect it then. One of them has made the last call.
            Some(suspicion) if suspicion.is_reported_down => false,
            Some(_) => cx.now + cx.config.detector.probe_timeout >= end,
            None => false,
        };
        inquiry.ask(&self.relays, cx);
        self.ask_kernel_of_suspect(inquiry, cx);
        inquiry.next = end.min(cx.now + self.wait_after_ping(inquiry, cx));
        true
    }

    /// Returns how long to wait for an answer to the last Ping.
    fn wait_after_ping(&self, inquiry: &Inquiry, cx: &Context<'_>) -> Duration {
        if inquiry.lifeline_lost && inquiry.questions <= QUICK_PINGS {
            return QUICK_PAUSE;
        }
        if inquiry.refused.count > 0 {
            return self.answer_time();
        }
        if inquiry.is_busy() {
            return host_probe::PING_EVERY;
        }
        if inquiry.suspicion.is_some() {
            let many = self.relays.members_asked.div_ceil(MANY_ASKED).max(1);
            return cx.config.detector.ask_period * u32::try_from(many).unwrap_or(1);
        }
        self.round_trips.wait_after(inquiry.questions)
    }

    fn inquiry(&self, id: &Id) -> Option<&Inquiry> {
        self.inquiries.get(&id.index).filter(|inquiry| inquiry.id == *id)
    }

    /// Returns the inquiry to which an answer with this probe number belongs.
    fn inquiry_mut(&mut self, id: &Id, number: ProbeNumber) -> Option<&mut Inquiry> {
        let inquiry = self.inquiries.get_mut(&id.index)?;
        if inquiry.id == *id && inquiry.number == number { Some(inquiry) } else { None }
    }

    fn insert(&mut self, inquiry: Inquiry) {
        let index = inquiry.id.index;
        self.remove(index);
        self.due.insert((inquiry.next, index));
        self.asked += usize::from(inquiry.we_ask());
        self.inquiries.insert(index, inquiry);
    }

    /// Takes out all inquiries and their timers.
    fn take_all(&mut self) -> Vec<Inquiry> {
        self.due.clear();
        self.asked = 0;
        std::mem::take(&mut self.inquiries).into_values().collect()
    }

    fn remove(&mut self, index: Index) -> Option<Inquiry> {
        let inquiry = self.inquiries.remove(&index)?;
        self.due.remove(&(inquiry.next, index));
        self.asked -= usize::from(inquiry.we_ask());
        Some(inquiry)
    }

    /// Goes on with an inquiry at `at`, if its timer is not due before.
    fn wake_by(&mut self, index: Index, at: Instant) {
        if let Some(mut inquiry) = self.remove(index) {
            inquiry.next = inquiry.next.min(at);
            self.insert(inquiry);
        }
    }

    fn set_timer(&self, cx: &mut Context<'_>) {
        match self.due.first() {
            Some(&(at, _)) => cx.timers.set(Timer::Detector, at),
            None => cx.timers.clear(Timer::Detector),
        }
    }
}

impl Inquiry {
    fn new(id: Id, number: ProbeNumber, incarnation: Incarnation, cx: &Context<'_>) -> Self {
        Self {
            id,
            number,
            incarnation,
            begun: cx.now,
            questions: 0,
            is_by_foca: false,
            next: cx.now,
            suspicion: None,
            accused_since: None,
            is_last_call: false,
            relays_after: cx.me.hash,
            refused: RefusedPings::default(),
            lifeline_lost: false,
        }
    }

    /// Returns whether this node asks the member itself.
    fn we_ask(&self) -> bool {
        self.suspicion.is_none_or(|suspicion| suspicion.we_ask)
    }
}
