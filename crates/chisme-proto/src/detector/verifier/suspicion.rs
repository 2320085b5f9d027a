//! Rule 2: a suspect is told of the suspicion until it refutes it.
//!
//! That is the buddy system of Lifeguard. `Lateness` and `Hearing` stand for its local health: if this node reads late or
//! hears nobody, a suspicion lasts longer.

use std::time::Duration;

use super::host_probe::{busy_until, contradicts_busy};
use super::{FailureDetector, Inquiry, STAGGER, selection};
use crate::context::{Action, Context, Timer};
use crate::types::{Id, Incarnation, Status};
use crate::wire::Update;
use crate::{Detector as Settings, Instant, MemberState};

/// How long a member must have been suspected before the word of others shortens the suspicion. If the suspicion and
/// the Down arrive together, the member has had no time to refute.
const ANNOUNCED: Duration = Duration::from_millis(100);

/// The upper limit of a suspicion, as a multiple of the suspicion timeout.
const LONGEST: u32 = 4;

/// Why a member is suspected, and since when.
#[derive(Clone, Copy, Debug)]
pub(super) struct Suspicion {
    /// Since when the member could have heard of it: from gossip, or from this node.
    pub(super) suspected_at: Instant,
    /// When the suspicion timeout starts. It may be in the future: until then the member can still answer the
    /// probe.
    pub(super) timeout_starts: Instant,
    /// Whether this node asks the member itself. Otherwise it waits for what the accuser concludes.
    pub(super) we_ask: bool,
    /// Whether another node has found the member down. If this node asks, the member has the time of one answer. Otherwise it is
    /// down when the wait ends.
    pub(super) is_reported_down: bool,
    /// When the member answered a Ping that was sent before the suspicion. The suspicion timeout starts again then.
    pub(super) answered: Option<Instant>,
    /// Whether the kernel of its host has answered meanwhile: see `busy`.
    pub(super) is_busy: bool,
}

impl FailureDetector {
    /// A probe of this node that is under way goes on. If there is none, another node has reported the suspicion,
    /// and this node waits for what that one concludes.
    pub(super) fn suspected(&mut self, id: Id, incarnation: Incarnation, cx: &Context<'_>) {
        let settings = &cx.config.detector;
        let known = self.remove(id.index);
        let Some(mut inquiry) = known.filter(|known| known.id == id) else {
            let mut inquiry = Inquiry::new(id, self.next_number(), incarnation, cx);
            inquiry.next = cx.now + settings.suspicion_timeout;
            inquiry.suspicion = Some(Suspicion { we_ask: false, ..Suspicion::new(cx.now, cx.now) });
            return self.insert(inquiry);
        };
        match inquiry.suspicion {
            None => {
                let timeout_starts = inquiry.timeout_starts(settings);
                inquiry.suspicion = Some(Suspicion::new(cx.now, timeout_starts));
            }
            // This node has begun it in this input.
            Some(known) if known.suspected_at == cx.now => {}
            Some(known) if incarnation > inquiry.incarnation => {
                // The member has refuted the earlier suspicion with a higher incarnation.
                let timeout_starts = known.timeout_starts.max(cx.now);
                let new = Suspicion::new(cx.now, timeout_starts);
                inquiry.suspicion = Some(Suspicion { we_ask: known.we_ask, ..new });
            }
            Some(_) => {}
        }
        self.insert(inquiry);
    }

    /// Another node holds a member down. This node asks the member before it believes that, or leaves that to others.
    pub(crate) fn reported_down(
        &mut self,
        id: &Id,
        incarnation: Incarnation,
        cx: &mut Context<'_>,
    ) {
        match self.inquiry(id).and_then(|inquiry| inquiry.suspicion) {
            Some(suspicion) => self.shorten_suspicion(id, incarnation, suspicion, cx),
            None => self.ask_accused(id, incarnation, cx),
        }
        self.set_timer(cx);
    }

    /// Another node has found a suspect down. If the member has been suspected for [`ANNOUNCED`], it has had time to refute
    /// that, and gets only the time of one more answer. Otherwise it has the whole suspicion timeout.
    fn shorten_suspicion(
        &mut self,
        id: &Id,
        incarnation: Incarnation,
        suspicion: Suspicion,
        cx: &mut Context<'_>,
    ) {
        let is_announced = cx.now.saturating_since(suspicion.suspected_at) >= ANNOUNCED;
        let may_ask = self.has_room() && selection::is_near_if_down(id, cx);
        if !suspicion.we_ask && !may_ask {
            if !suspicion.is_reported_down {
                let wait = cx.config.detector.suspicion_timeout;
                self.ask_once(*id, incarnation, suspicion, wait, cx);
            }
            if is_announced {
                // The path may be unknown, so an answer may take two round trips.
                self.wake_by(id.index, cx.now + self.answer_time() * 2);
            }
            return;
        }
        if suspicion.we_ask && (!is_announced || suspicion.is_reported_down) {
            // The suspicion does not get shorter.
            return;
        }
        let Some(mut inquiry) = self.remove(id.index) else { return };
        inquiry.suspicion = Some(Suspicion {
            timeout_starts: cx.now,
            we_ask: true,
            is_reported_down: is_announced,
            ..suspicion
        });
        inquiry.next = cx.now;
        self.insert(inquiry);
    }

    /// Another node has found a member down, and this one leaves it to others to ask the member again and again. It asks only once,
    /// because it may have missed a refutation. If none comes in this time, the member is down.
    fn ask_once(
        &mut self,
        id: Id,
        incarnation: Incarnation,
        suspicion: Suspicion,
        wait: Duration,
        cx: &mut Context<'_>,
    ) {
        let Some(entry) = cx.members.exactly(&id) else { return };
        let is_suspect = entry.state() == MemberState::Suspect;
        let incarnation = incarnation.max(entry.status.incarnation);
        self.remove(id.index);
        let mut inquiry = Inquiry::new(id, self.next_number(), incarnation, cx);
        inquiry.suspicion = Some(Suspicion { we_ask: false, is_reported_down: true, ..suspicion });
        inquiry.next = cx.now + wait;
        inquiry.send_ping(cx);
        if is_suspect {
            self.ask_kernel_of_suspect(&mut inquiry, cx);
        }
        self.insert(inquiry);
    }

    /// Another node has found a member down that this one does not suspect. The other one may have been cut off. So a near node
    /// asks the member, and tells it so. A far one asks it once, and finds it down if no refutation comes.
    fn ask_accused(&mut self, id: &Id, incarnation: Incarnation, cx: &mut Context<'_>) {
        if self.inquiry(id).is_none() {
            let asks = selection::is_near_if_down(id, cx) && self.start_inquiry(*id, cx);
            if !asks {
                let wait = cx.config.detector.suspicion_timeout;
                let suspicion = Suspicion::new(cx.now, cx.now);
                return self.ask_once(*id, incarnation, suspicion, wait, cx);
            }
        }
        let known = self.inquiries.get_mut(&id.index).filter(|known| known.id == *id);
        let Some(inquiry) = known else { return };
        if let Some(told) = inquiry.told_at()
            && inquiry.incarnation >= incarnation
        {
            if cx.now.saturating_since(told) >= ANNOUNCED {
                // It has not refuted that, and the report comes again.
                let suspicion = Suspicion::new(told, cx.now);
                inquiry.suspicion = Some(Suspicion { is_reported_down: true, ..suspicion });
                self.wake_by(id.index, cx.now);
            }
            return;
        }
        inquiry.accused_since = Some(cx.now);
        inquiry.incarnation = incarnation;
        self.wake_by(id.index, cx.now);
    }

    /// This node hears others again, which may have answered meanwhile. It asks all again before it asks relays.
    pub(crate) fn silence_ended(&mut self, cx: &mut Context<'_>) {
        let mut begins = cx.now;
        for mut inquiry in self.take_all() {
            // Asking all at the same moment would be a burst.
            begins = begins + STAGGER;
            inquiry.begun = begins;
            inquiry.questions += 1;
            if inquiry.we_ask() {
                inquiry.next = begins;
            }
            self.insert(inquiry);
        }
        self.set_timer(cx);
    }

    /// Concludes nothing for a while.
    pub(crate) fn postpone(&self, cx: &mut Context<'_>) {
        cx.timers.set(Timer::Detector, cx.now + cx.config.detector.ask_period);
    }

    /// The wait for what others find out about a suspect is over. If one has found it down, it is down. Otherwise a near node begins
    /// to ask, and a far one waits again. Returns false if the inquiry has ended.
    pub(super) fn waited_for_others(
        &mut self,
        inquiry: &mut Inquiry,
        status: Status,
        cx: &mut Context<'_>,
    ) -> bool {
        let settings = &cx.config.detector;
        let Some(suspicion) = inquiry.suspicion else { return false };
        if suspicion.is_reported_down {
            let busy_until = busy_until(suspicion.suspected_at, cx);
            if suspicion.is_busy && cx.now < busy_until && !contradicts_busy(inquiry, cx) {
                inquiry.next = busy_until;
                return true;
            }
            // It has not refuted that.
            self.invented.found_down_by_others(&inquiry.id, cx);
            let down = Status::new(MemberState::Down, status.incarnation);
            cx.act(Action::Apply(inquiry.id, down));
            return false;
        }
        if status.state != MemberState::Suspect {
            return false;
        }
        if status.incarnation != inquiry.incarnation || !self.has_room() {
            // It is suspected again, or there is no room to ask: wait once more.
            inquiry.incarnation = status.incarnation;
            inquiry.next = cx.now + settings.suspicion_timeout;
            return true;
        }
        if !selection::is_near(&inquiry.id, cx) {
            inquiry.next = cx.now + settings.suspicion_timeout;
            if selection::has_turn(cx) {
                inquiry.send_ping(cx);
            }
            return true;
        }
        let timeout_starts = cx.now + settings.probe_period;
        inquiry.suspicion = Some(Suspicion { timeout_starts, we_ask: true, ..suspicion });
        inquiry.next = cx.now;
        true
    }

    /// Returns when a suspicion ends, by what is known now. A long silence of this node does not count, because it could not have
    /// received an answer. But no suspicion lasts longer than [`LONGEST`] timeouts.
    pub(super) fn end_of(&self, suspicion: &Suspicion, member: &Id, cx: &Context<'_>) -> Instant {
        let timeout = cx.config.detector.suspicion_timeout;
        let lasts = if suspicion.is_reported_down {
            // The member may be further away than most.
            let round_trip = self.per_member.of(member).unwrap_or_default();
            self.answer_time().max(round_trip * 2)
        } else {
            (timeout + self.lateness.of_question(suspicion.suspected_at)).min(timeout * LONGEST)
        };
        let mut counts_from = suspicion.timeout_starts;
        if let Some(answered) = suspicion.answered {
            counts_from = counts_from.max(answered);
        }
        // With a single peer, this node cannot tell whether the peer is silent or it receives nothing itself.
        if cx.members.up() > 1 {
            let hearing = &cx.me.hearing;
            let is_silent = hearing.is_silent(&cx.config.detector, cx.now);
            let hears_since = if is_silent { cx.now } else { hearing.since };
            counts_from = counts_from.max(hears_since);
        }
        let longest = suspicion.timeout_starts + timeout * LONGEST;
        (counts_from + lasts).min(longest)
    }
}

impl Suspicion {
    /// This node asks the member, which has until `timeout_starts` to answer, and then the timeout.
    pub(super) const fn new(suspected_at: Instant, timeout_starts: Instant) -> Self {
        Self {
            suspected_at,
            timeout_starts,
            we_ask: true,
            is_reported_down: false,
            answered: None,
            is_busy: false,
        }
    }
}

impl Inquiry {
    /// The member has not answered. It has one more suspicion timeout.
    pub(super) fn suspect(&mut self, cx: &Context<'_>) {
        let timeout_starts = self.timeout_starts(&cx.config.detector);
        self.suspicion = Some(Suspicion::new(cx.now, timeout_starts));
    }

    /// Returns when the suspicion timeout starts if no answer comes. An accused member was told of it by the first question.
    fn timeout_starts(&self, settings: &Settings) -> Instant {
        self.told_at().unwrap_or(self.begun + settings.probe_period)
    }

    /// Returns when the questions began to tell the member that another node holds it down. If the inquiry starts again, this does
    /// so, too.
    fn told_at(&self) -> Option<Instant> {
        self.accused_since.map(|since| since.max(self.begun))
    }

    /// Returns what the questions tell the member of itself, so that its answer refutes that.
    pub(super) fn accusation(&self, cx: &Context<'_>) -> Option<Update> {
        let entry = cx.members.exactly(&self.id)?;
        let incarnation = if self.suspicion.is_some() {
            // The member table may not have the suspicion yet.
            entry.status.incarnation.max(self.incarnation)
        } else if self.accused_since.is_some() {
            self.incarnation
        } else {
            return None;
        };
        Some(entry.update_with(Status::new(MemberState::Suspect, incarnation)))
    }
}
