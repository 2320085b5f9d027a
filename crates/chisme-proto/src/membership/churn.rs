//! Detects high churn: hundreds of members join or leave, as when a large cluster starts or restarts.
//! A newcomer to a large cluster sees the same while it gets the member table.
//!
//! The components then spend less on each change: see protocol.md, "High churn".

use std::time::Duration;

use crate::Instant;
use crate::limit::{Rate, TokenBucket};

/// Churn is high if there are more joins and leaves than this.
const NORMAL_CHURN_RATE: Rate = Rate { per_second: 1, burst: 128 };

/// In a smaller cluster, changes cost so little that churn is never high.
const MIN_MEMBERS_FOR_CHURN: usize = 64;

/// How long it then counts as high. That is longer than the longest pause of forwarding.
const HIGH_CHURN_DURATION: Duration = Duration::from_secs(3);

/// How long high churn may last before this node slows down. Hundreds of nodes that start together need less time.
const SLOWS_DOWN_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Churn {
    usual: TokenBucket,
    high_since: Instant,
    high_until: Instant,
}

impl Default for Churn {
    fn default() -> Self {
        let start = Instant::default();
        Self {
            usual: TokenBucket::new(NORMAL_CHURN_RATE, start),
            high_since: start,
            high_until: start,
        }
    }
}

impl Churn {
    /// Counts that this node has learnt of a join or a leave.
    pub(super) fn count(&mut self, members_up: usize, now: Instant) {
        if self.usual.allow(now) || members_up < MIN_MEMBERS_FOR_CHURN {
            return;
        }
        if !self.is_high(now) {
            self.high_since = now;
        }
        self.high_until = now + HIGH_CHURN_DURATION;
    }

    /// Returns whether this node compares digests less often, because high churn lasts.
    pub(crate) fn slows_down(&self, now: Instant) -> bool {
        self.is_high(now) && now - self.high_since >= SLOWS_DOWN_AFTER
    }

    pub(crate) fn is_high(&self, now: Instant) -> bool {
        now < self.high_until
    }
}
