//! Rule 2: a suspect is told of the suspicion until it refutes it.
//!
//! That is the buddy system of Lifeguard. `AckDelays` and `LocalHealth` stand for its local health: if this node reads late or
//! hears nobody, a suspicion lasts longer.

use std::time::Duration;

use super::host_probe::{busy_until, contradicts_busy};
use super::{RESTART_STAGGER, Verification, Verifier, selection};
use crate::context::{Action, Context, Timer};
use crate::types::{Id, Incarnation, Status};
use crate::wire::Update;
use crate::{Detector as Settings, Instant, MemberState};

/// How long a member must have been suspected before the word of others shortens the suspicion. If the suspicion and
/// the Down arrive together, the member has had no time to refute.
const REFUTATION_GRACE: Duration = Duration::from_millis(100);

/// The upper limit of a suspicion, as a multiple of the suspicion timeout.
const MAX_SUSPICION_FACTOR: u32 = 4;

/// Why a member is suspected, and since when.
#[derive(Clone, Copy, Debug)]
pub(super) struct Suspicion {
    /// Since when the member could have heard of it: from gossip, or from this node.
    pub(super) suspected_at: Instant,
    /// When the suspicion timeout starts. It may be in the future: until then the member can still answer the
    /// probe.
    pub(super) timeout_starts: Instant,
    /// Whether this node probes the member itself. Otherwise it waits for what the accuser concludes.
    pub(super) is_active: bool,
    /// Whether another node has found the member down. If this node probes, the member has the time of one answer. Otherwise it is
    /// down when the wait ends.
    pub(super) is_reported_down: bool,
    /// When the member answered a Ping that was sent before the suspicion. The suspicion timeout starts again then.
    pub(super) answered: Option<Instant>,
    /// Whether the kernel of its host has answered meanwhile: see `host_probe`.
    pub(super) is_busy: bool,
}

impl Verifier {
    /// A probe of this node that is under way goes on. If there is none, another node has reported the suspicion,
    /// and this node waits for what that one concludes.
    pub(super) fn suspected(&mut self, id: Id, incarnation: Incarnation, cx: &Context<'_>) {
        let settings = &cx.config.detector;
        let known = self.remove(id.index);
        let Some(mut verification) = known.filter(|known| known.id == id) else {
            let mut verification = Verification::new(id, self.next_number(), incarnation, cx);
            verification.next = cx.now + settings.suspicion_timeout;
            verification.suspicion =
                Some(Suspicion { is_active: false, ..Suspicion::new(cx.now, cx.now) });
            return self.insert(verification);
        };
        match verification.suspicion {
            None => {
                let timeout_starts = verification.timeout_starts(settings);
                verification.suspicion = Some(Suspicion::new(cx.now, timeout_starts));
            }
            // This node has begun it in this input.
            Some(known) if known.suspected_at == cx.now => {}
            Some(known) if incarnation > verification.incarnation => {
                // The member has refuted the earlier suspicion with a higher incarnation.
                let timeout_starts = known.timeout_starts.max(cx.now);
                let new = Suspicion::new(cx.now, timeout_starts);
                verification.suspicion = Some(Suspicion { is_active: known.is_active, ..new });
            }
            Some(_) => {}
        }
        self.insert(verification);
    }

    /// Another node holds a member down. This node probes the member before it believes that, or leaves that to others.
    pub(crate) fn reported_down(
        &mut self,
        id: &Id,
        incarnation: Incarnation,
        cx: &mut Context<'_>,
    ) {
        match self.verification(id).and_then(|verification| verification.suspicion) {
            Some(suspicion) => self.shorten_suspicion(id, incarnation, suspicion, cx),
            None => self.verify_reported_down(id, incarnation, cx),
        }
        self.set_timer(cx);
    }

    /// Another node has found a suspect down. If the member has been suspected for [`REFUTATION_GRACE`], it has had time to refute
    /// that, and gets only the time of one more answer. Otherwise it has the whole suspicion timeout.
    fn shorten_suspicion(
        &mut self,
        id: &Id,
        incarnation: Incarnation,
        suspicion: Suspicion,
        cx: &mut Context<'_>,
    ) {
        let is_announced = cx.now.saturating_since(suspicion.suspected_at) >= REFUTATION_GRACE;
        let may_probe = self.has_room() && selection::verifies_down(id, cx);
        if !suspicion.is_active && !may_probe {
            if !suspicion.is_reported_down {
                let wait = cx.config.detector.suspicion_timeout;
                self.probe_once(*id, incarnation, suspicion, wait, cx);
            }
            if is_announced {
                // The path may be unknown, so an answer may take two round trips.
                self.wake_by(id.index, cx.now + self.answer_time() * 2);
            }
            return;
        }
        if suspicion.is_active && (!is_announced || suspicion.is_reported_down) {
            // The suspicion does not get shorter.
            return;
        }
        let Some(mut verification) = self.remove(id.index) else { return };
        verification.suspicion = Some(Suspicion {
            timeout_starts: cx.now,
            is_active: true,
            is_reported_down: is_announced,
            ..suspicion
        });
        verification.next = cx.now;
        self.insert(verification);
    }

    /// Another node has found a member down, and this one leaves it to others to probe the member again and again. It probes only once,
    /// because it may have missed a refutation. If none comes in this time, the member is down.
    fn probe_once(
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
        let mut verification = Verification::new(id, self.next_number(), incarnation, cx);
        verification.suspicion =
            Some(Suspicion { is_active: false, is_reported_down: true, ..suspicion });
        verification.next = cx.now + wait;
        verification.send_ping(cx);
        if is_suspect {
            self.probe_host_of_suspect(&mut verification, cx);
        }
        self.insert(verification);
    }

    /// Another node has found a member down that this one does not suspect. The other one may have been cut off. So a verifier
    /// probes the member, and tells it so. Any other node probes it once, and finds it down if no refutation comes.
    fn verify_reported_down(&mut self, id: &Id, incarnation: Incarnation, cx: &mut Context<'_>) {
        if self.verification(id).is_none() {
            let is_started = selection::verifies_down(id, cx) && self.start_verification(*id, cx);
            if !is_started {
                let wait = cx.config.detector.suspicion_timeout;
                let suspicion = Suspicion::new(cx.now, cx.now);
                return self.probe_once(*id, incarnation, suspicion, wait, cx);
            }
        }
        let known = self.verifications.get_mut(&id.index).filter(|known| known.id == *id);
        let Some(verification) = known else { return };
        if let Some(notified) = verification.notified_at()
            && verification.incarnation >= incarnation
        {
            if cx.now.saturating_since(notified) >= REFUTATION_GRACE {
                // It has not refuted that, and the report comes again.
                let suspicion = Suspicion::new(notified, cx.now);
                verification.suspicion = Some(Suspicion { is_reported_down: true, ..suspicion });
                self.wake_by(id.index, cx.now);
            }
            return;
        }
        verification.accused_since = Some(cx.now);
        verification.incarnation = incarnation;
        self.wake_by(id.index, cx.now);
    }

    /// This node hears others again, which may have answered meanwhile. It probes all again before it asks relays.
    pub(crate) fn silence_ended(&mut self, cx: &mut Context<'_>) {
        let mut begins = cx.now;
        for mut verification in self.take_all() {
            // Probing all at the same moment would be a burst.
            begins = begins + RESTART_STAGGER;
            verification.begun = begins;
            verification.pings_sent += 1;
            if verification.is_active() {
                verification.next = begins;
            }
            self.insert(verification);
        }
        self.set_timer(cx);
    }

    /// Concludes nothing for a while.
    pub(crate) fn postpone(&self, cx: &mut Context<'_>) {
        cx.timers.set(Timer::Verifier, cx.now + cx.config.detector.ask_period);
    }

    /// The wait for what others find out about a suspect is over. If one has found it down, it is down. Otherwise a verifier begins
    /// to probe, and any other node waits again. Returns false if the verification has ended.
    pub(super) fn waited_for_others(
        &mut self,
        verification: &mut Verification,
        status: Status,
        cx: &mut Context<'_>,
    ) -> bool {
        let settings = &cx.config.detector;
        let Some(suspicion) = verification.suspicion else { return false };
        if suspicion.is_reported_down {
            let busy_until = busy_until(suspicion.suspected_at, cx);
            if suspicion.is_busy && cx.now < busy_until && !contradicts_busy(verification, cx) {
                verification.next = busy_until;
                return true;
            }
            // It has not refuted that.
            self.sweep.found_down_by_others(&verification.id, cx);
            let down = Status::new(MemberState::Down, status.incarnation);
            cx.act(Action::Apply(verification.id, down));
            return false;
        }
        if status.state != MemberState::Suspect {
            return false;
        }
        if status.incarnation != verification.incarnation || !self.has_room() {
            // It is suspected again, or there is no room to probe: wait once more.
            verification.incarnation = status.incarnation;
            verification.next = cx.now + settings.suspicion_timeout;
            return true;
        }
        if !selection::verifies_suspect(&verification.id, cx) {
            verification.next = cx.now + settings.suspicion_timeout;
            if selection::is_spot_check_due(cx) {
                verification.send_ping(cx);
            }
            return true;
        }
        let timeout_starts = cx.now + settings.probe_period;
        verification.suspicion = Some(Suspicion { timeout_starts, is_active: true, ..suspicion });
        verification.next = cx.now;
        true
    }

    /// Returns when a suspicion ends, by what is known now. A long silence of this node does not count, because it could not have
    /// received an answer. But no suspicion lasts longer than [`MAX_SUSPICION_FACTOR`] timeouts.
    pub(super) fn suspicion_deadline(
        &self,
        suspicion: &Suspicion,
        member: &Id,
        cx: &Context<'_>,
    ) -> Instant {
        let timeout = cx.config.detector.suspicion_timeout;
        let lasts = if suspicion.is_reported_down {
            // The member may be further away than most.
            let round_trip = self.member_rtts.of(member).unwrap_or_default();
            self.answer_time().max(round_trip * 2)
        } else {
            (timeout + self.ack_delays.for_probe_since(suspicion.suspected_at))
                .min(timeout * MAX_SUSPICION_FACTOR)
        };
        let mut counts_from = suspicion.timeout_starts;
        if let Some(answered) = suspicion.answered {
            counts_from = counts_from.max(answered);
        }
        // With a single peer, this node cannot tell whether the peer is silent or it receives nothing itself.
        if cx.members.up() > 1 {
            let health = &cx.local.health;
            let is_silent = health.is_silent(&cx.config.detector, cx.now);
            let hears_since = if is_silent { cx.now } else { health.since };
            counts_from = counts_from.max(hears_since);
        }
        let longest = suspicion.timeout_starts + timeout * MAX_SUSPICION_FACTOR;
        (counts_from + lasts).min(longest)
    }
}

impl Suspicion {
    /// This node probes the member, which has until `timeout_starts` to answer, and then the timeout.
    pub(super) const fn new(suspected_at: Instant, timeout_starts: Instant) -> Self {
        Self {
            suspected_at,
            timeout_starts,
            is_active: true,
            is_reported_down: false,
            answered: None,
            is_busy: false,
        }
    }
}

impl Verification {
    /// The member has not answered. It has one more suspicion timeout.
    pub(super) fn suspect(&mut self, cx: &Context<'_>) {
        let timeout_starts = self.timeout_starts(&cx.config.detector);
        self.suspicion = Some(Suspicion::new(cx.now, timeout_starts));
    }

    /// Returns when the suspicion timeout starts if no answer comes. An accused member was told of it by the first probe.
    fn timeout_starts(&self, settings: &Settings) -> Instant {
        self.notified_at().unwrap_or(self.begun + settings.probe_period)
    }

    /// Returns when the probes began to tell the member that another node holds it down. If the verification starts again, this does
    /// so, too.
    fn notified_at(&self) -> Option<Instant> {
        self.accused_since.map(|since| since.max(self.begun))
    }

    /// Returns what the probes tell the member of itself, so that its answer refutes that.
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
