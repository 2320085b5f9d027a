//! Warns when a member is too distant for the configured `down_after`. It changes no deadline.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::config::MAX_ROUND_TRIP;
use crate::context::Context;
use crate::membership::RunTime;
use crate::types::{Id, Index, ProbeToken};
use crate::{Detector, Event};

/// `down_after` should span so many round trips, so that an answer meets the probe timeout.
const ROUND_TRIPS_PER_DETECTION: u32 = 8;

/// How many consecutive answers must be slow. Packet loss and pauses delay only some answers.
const SLOW_ANSWERS: u8 = 6;

#[derive(Debug, Default)]
pub(super) struct LatencyCheck {
    /// One probe is timed at a time. Its answer may come after the verifier has given up.
    timed: Option<TimedProbe>,
    /// The members whose last answer was slow.
    streaks: BTreeMap<Index, Streak>,
    /// The longest `down_after` suggested so far. Only a longer one is reported again.
    suggested: Duration,
}

#[derive(Clone, Copy, Debug)]
struct TimedProbe {
    to: Id,
    token: ProbeToken,
    sent: RunTime,
}

#[derive(Debug)]
struct Streak {
    answers: u8,
    fastest: Duration,
}

impl LatencyCheck {
    /// Starts timing the first copy of a probe, unless an earlier probe may still be answered.
    pub(super) fn probe_sent(&mut self, to: Id, token: ProbeToken, now: RunTime) {
        if self.timed.is_none_or(|earlier| now - earlier.sent > MAX_ROUND_TRIP) {
            self.timed = Some(TimedProbe { to, token, sent: now });
        }
    }

    pub(super) fn probe_answered(&mut self, by: Id, token: ProbeToken, cx: &mut Context<'_>) {
        if let Some(probe) = self.timed.take_if(|probe| probe.to == by && probe.token == token) {
            self.check(by, cx.run_time() - probe.sent, cx);
        }
    }

    /// Records how long a member took to answer, counted from the first copy of the request.
    pub(super) fn check(&mut self, id: Id, delay: Duration, cx: &mut Context<'_>) {
        if delay * ROUND_TRIPS_PER_DETECTION <= cx.config.detector.down_after() {
            return self.forget(id.index);
        }
        let streak = self.streaks.entry(id.index).or_insert(Streak { answers: 0, fastest: delay });
        streak.answers += 1;
        streak.fastest = streak.fastest.min(delay);
        if streak.answers < SLOW_ANSWERS {
            return;
        }
        let round_trip = streak.fastest;
        self.forget(id.index);
        let seconds = (round_trip * ROUND_TRIPS_PER_DETECTION).as_secs() + 1;
        let suggested = Duration::from_secs(seconds.next_power_of_two());
        let suggested = suggested.min(Detector::MAX_DOWN_AFTER);
        if suggested > self.suggested
            && let Some(member) = cx.members.exactly(&id)
        {
            self.suggested = suggested;
            cx.event(Event::HighLatency { peer: member.name.clone(), round_trip, suggested });
        }
    }

    pub(super) fn forget(&mut self, index: Index) {
        self.streaks.remove(&index);
    }
}
