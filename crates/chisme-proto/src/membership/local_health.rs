//! Local health: whether a fault is probably on this node's side (after Lifeguard: Dadgar, Phillips, Currey 2018).
//!
//! A node that receives nothing may be isolated, and a node whose Acks all arrive late may be overloaded. In both cases
//! its suspicions last longer.

use std::time::Duration;

use crate::types::NameHash;
use crate::{Detector, Instant};

/// Whether this node receives datagrams. While it receives none, it may be the one that is cut off.
#[derive(Debug)]
pub(crate) struct LocalHealth {
    pub(crate) last: Instant,
    /// The member that this node heard last.
    pub(crate) from: Option<NameHash>,
    /// Since when it has received datagrams without a long silence.
    pub(crate) since: Instant,
    started: Instant,
}

impl LocalHealth {
    pub(super) const fn new(now: Instant) -> Self {
        Self { last: now, from: None, since: now, started: now }
    }

    /// A valid datagram has arrived. Returns whether that ended a long silence.
    pub(crate) fn heard(&mut self, from: NameHash, settings: &Detector, now: Instant) -> bool {
        let ends_silence = self.is_silent(settings, now);
        if ends_silence {
            self.since = now;
        }
        self.last = now;
        self.from = Some(from);
        ends_silence
    }

    /// Returns whether this node has received nothing for a long time.
    pub(crate) fn is_silent(&self, settings: &Detector, now: Instant) -> bool {
        now.saturating_since(self.last) >= isolation_timeout(settings)
    }

    /// Returns whether datagrams may have waited for this node to read them, so that they are outdated.
    pub(crate) fn is_catching_up(&self, settings: &Detector, now: Instant) -> bool {
        self.since > self.started && now.saturating_since(self.since) < settings.probe_period
    }
}

/// Returns how long a node must have heard nothing until it may be the one that is cut off.
pub(crate) fn isolation_timeout(settings: &Detector) -> Duration {
    settings.probe_period * 5 / 2
}

/// The delays of the last three answers, in time or not. If two of them were late, this node probably reads late
/// itself.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AckDelays {
    last: [Duration; 3],
    measured_at: Instant,
}

impl AckDelays {
    /// From the first copy of a probe to its first answer.
    pub(crate) fn measured(&mut self, round_trip: Duration, now: Instant) {
        self.last = [self.last[1], self.last[2], round_trip];
        self.measured_at = now;
    }

    pub(crate) fn usual(&self) -> Duration {
        let mut last = self.last;
        last.sort_unstable();
        last[1]
    }

    /// Returns how late an answer to a probe may come that was sent at `since`. A single late answer counts if it came after
    /// that: perhaps this node has just begun to read late.
    pub(crate) fn for_probe_since(&self, since: Instant) -> Duration {
        let usual = self.usual();
        if self.measured_at < since { usual } else { usual.max(self.last[2]) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    #[test]
    fn two_of_three_late_acks_raise_the_usual_delay() {
        let mut ack_delays = AckDelays::default();
        for (round_trip, usual) in [(1, 0), (900, 1), (2, 2), (700, 700), (800, 700), (1, 700)] {
            ack_delays.measured(ms(round_trip), Instant::default());
            assert_eq!(ack_delays.usual(), ms(usual), "after {round_trip}");
        }
    }
}
