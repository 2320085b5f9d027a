//! Round-trip time estimates, and the retransmission timeout (RFC 6298).

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{Id, Index};
use crate::{Detector, Session};

/// How many recent answers show how distant the cluster's members can be.
const RECENT_DELAYS: usize = 16;

/// The smoothed round trip to the members that were probed, and how much it varies.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoundTrips {
    /// None before the first measurement.
    smoothed: Option<Duration>,
    variation: Duration,
    /// The bounds of the timeout.
    pub(super) shortest: Duration,
    longest: Duration,
}

impl RoundTrips {
    /// Returns an estimate without measurements.
    pub(crate) fn new(settings: &Detector) -> Self {
        Self {
            smoothed: None,
            variation: Duration::ZERO,
            shortest: settings.min_retransmission_timeout(),
            longest: settings.probe_timeout,
        }
    }

    pub(crate) fn measured(&mut self, sample: Duration) {
        let Some(smoothed) = self.smoothed else {
            self.smoothed = Some(sample);
            self.variation = sample / 2;
            return;
        };
        // §2.3: beta is 1/4.
        self.variation = self.variation - self.variation / 4 + smoothed.abs_diff(sample) / 4;
        self.smoothed = Some(smooth(smoothed, sample));
    }

    /// Returns how long to wait for an answer before the probe is repeated: four variations above
    /// the mean.
    pub(crate) fn timeout(&self) -> Duration {
        let Some(smoothed) = self.smoothed else { return self.longest / 4 };
        (smoothed + self.variation * 4).max(self.shortest).min(self.longest)
    }

    /// Returns how long to wait after so many copies of a probe. The wait doubles, up to a quarter
    /// of the probe timeout.
    pub(crate) fn wait_after(&self, copies_sent: u32) -> Duration {
        let first = self.timeout();
        if copies_sent < 2 {
            return first;
        }
        let doubled = first * 2_u32.pow(copies_sent.min(5) - 1);
        doubled.min(self.longest / 4)
    }
}

/// RFC 6298, §2.3: alpha is 1/8.
fn smooth(known: Duration, sample: Duration) -> Duration {
    const HALF: Duration = Duration::from_nanos(4);
    (known * 7 + sample + HALF) / 8
}

/// The round trip to each member that was measured, smoothed as [`RoundTrips`] are.
#[derive(Debug, Default)]
pub(crate) struct MemberRoundTrips {
    measured: BTreeMap<Index, (Session, Duration)>,
    /// How long the last probe of each member waited for its first response. Unlike a round trip, that is known after
    /// retransmissions, too: a member that is further away than the others always gets a second copy.
    delays: BTreeMap<Index, Duration>,
    /// The latest delays of any members, newest first.
    recent: [Duration; RECENT_DELAYS],
    /// The last measured member, until it is taken.
    last: Option<Id>,
}

impl MemberRoundTrips {
    pub(crate) fn measured(&mut self, member: &Id, sample: Duration) {
        let smoothed = self.of(member).map_or(sample, |known| smooth(known, sample));
        self.measured.insert(member.index, (member.session, smoothed));
        self.last = Some(*member);
    }

    pub(super) fn note_delay(&mut self, member: &Id, delay: Duration, shortest_timeout: Duration) {
        self.recent.rotate_right(1);
        self.recent[0] = delay;
        // A delay within the shortest timeout changes no deadline, so most members need no entry.
        if delay * 2 > shortest_timeout {
            self.delays.insert(member.index, delay);
        } else {
            self.delays.remove(&member.index);
        }
    }

    pub(super) fn last_delay(&self, member: &Id) -> Duration {
        self.delays.get(&member.index).copied().unwrap_or_default()
    }

    pub(super) fn shortest_recent_delay(&self) -> Duration {
        self.recent.into_iter().min().unwrap_or_default()
    }

    pub(super) fn longest_recent_delay(&self) -> Duration {
        self.recent.into_iter().max().unwrap_or_default()
    }

    /// Takes the member that was measured since the last call.
    pub(crate) fn take_last(&mut self) -> Option<(Id, Duration)> {
        let member = self.last.take()?;
        Some((member, self.of(&member)?))
    }

    pub(crate) fn of(&self, member: &Id) -> Option<Duration> {
        let (session, smoothed) = *self.measured.get(&member.index)?;
        (session == member.session).then_some(smoothed)
    }

    pub(super) fn forget(&mut self, member: Index) {
        self.measured.remove(&member);
        self.delays.remove(&member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    #[test]
    fn round_trips_are_kept_per_session() {
        let mut members = MemberRoundTrips::default();
        let id =
            |place, session| Id { session: Session::from_u64(session), index: Index::first(place) };
        for place in 1..2_000 {
            members.measured(&id(place, 7), ms(10 + u64::from(place)));
        }
        assert_eq!(members.of(&id(1_999, 7)), Some(ms(2_009)));
        assert_eq!(members.of(&id(2_000, 7)), None, "never measured");
        assert_eq!(members.of(&id(2, 8)), None, "another process by now");
        for _ in 0..100 {
            members.measured(&id(2, 7), ms(40));
        }
        assert!(members.of(&id(2, 7)).is_some_and(|rtt| ms(39) < rtt && rtt <= ms(40)));
        members.measured(&id(2, 8), ms(3));
        assert_eq!((members.of(&id(2, 8)), members.of(&id(2, 7))), (Some(ms(3)), None));
    }

    #[test]
    fn timeout_follows_round_trips_within_bounds() {
        let mut round_trips = RoundTrips::new(&Detector::default());
        assert_eq!(round_trips.timeout(), ms(125));
        for _ in 0..50 {
            round_trips.measured(ms(1));
        }
        assert_eq!(round_trips.timeout(), ms(30));
        for _ in 0..50 {
            round_trips.measured(ms(100));
        }
        let timeout = round_trips.timeout();
        assert!((ms(99)..ms(120)).contains(&timeout), "{timeout:?}");
        for n in 0..50 {
            round_trips.measured(ms(40 + 160 * (n % 2)));
        }
        let timeout = round_trips.timeout();
        assert!((ms(300)..ms(500)).contains(&timeout), "{timeout:?}");
        for _ in 0..50 {
            round_trips.measured(ms(3_000));
        }
        assert_eq!(round_trips.timeout(), ms(500));
    }
}
