//! Detects high churn, when hundreds of members join or leave at once. This happens when a large
//! cluster starts or restarts, and also while a joining node downloads a large member table.
//!
//! Under high churn, the components do less work per change. See "High churn" in protocol.md.

use std::time::Duration;

use crate::Instant;
use crate::limit::{Rate, TokenBucket};

/// The highest rate of joins and leaves that does not count as high churn.
const NORMAL_CHURN_RATE: Rate = Rate { per_second: 1, burst: 128 };

/// The minimum cluster size at which churn can count as high. In smaller clusters, membership
/// changes are cheap.
const MIN_MEMBERS_FOR_CHURN: usize = 64;

/// How long churn counts as high after `NORMAL_CHURN_RATE` was last exceeded. This is longer than
/// the maximum batching delay for broadcasts.
const HIGH_CHURN_DURATION: Duration = Duration::from_secs(3);

/// How long churn must stay high before anti-entropy slows down. A few hundred nodes that start
/// together converge sooner than this.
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
    /// Records a join or a leave.
    pub(super) fn count(&mut self, members_up: usize, now: Instant) {
        if self.usual.allow(now) || members_up < MIN_MEMBERS_FOR_CHURN {
            return;
        }
        if !self.is_high(now) {
            self.high_since = now;
        }
        self.high_until = now + HIGH_CHURN_DURATION;
    }

    /// Returns whether churn has been high for long enough that anti-entropy should slow down.
    pub(crate) fn slows_down(&self, now: Instant) -> bool {
        self.is_high(now) && now - self.high_since >= SLOWS_DOWN_AFTER
    }

    pub(crate) fn is_high(&self, now: Instant) -> bool {
        now < self.high_until
    }
}
