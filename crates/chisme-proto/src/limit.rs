//! Rate limiters, duplicate suppression, and the usage of bounded collections.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use crate::Instant;

/// One token, in the unit that buckets count in: what a rate of 1/s brings in a microsecond is one.
const UNITS_PER_TOKEN: u64 = 1_000_000;

/// How many may pass.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rate {
    /// In the long run.
    pub(crate) per_second: u32,
    /// At once.
    pub(crate) burst: u32,
}

/// Limits a rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenBucket {
    rate: Rate,
    level: u64,
    last: Instant,
}

impl TokenBucket {
    pub(crate) fn new(rate: Rate, now: Instant) -> Self {
        Self { rate, level: u64::from(rate.burst) * UNITS_PER_TOKEN, last: now }
    }

    /// Returns whether one more may pass, and counts it if so.
    pub(crate) fn allow(&mut self, now: Instant) -> bool {
        self.allow_many(1, now)
    }

    /// Returns whether so many more may pass, and counts them if so.
    pub(crate) fn allow_many(&mut self, count: u64, now: Instant) -> bool {
        self.fill(now);
        let Some(rest) = self.level.checked_sub(count * UNITS_PER_TOKEN) else { return false };
        self.level = rest;
        true
    }

    /// Returns whether the bucket is full again, so that it can be dropped.
    fn is_full(&mut self, now: Instant) -> bool {
        self.fill(now);
        self.level == u64::from(self.rate.burst) * UNITS_PER_TOKEN
    }

    fn fill(&mut self, now: Instant) {
        let micros = u64::try_from((now - self.last).as_micros()).unwrap_or(u64::MAX);
        let gained = micros.saturating_mul(self.rate.per_second.into());
        if gained > 0 {
            self.level =
                self.level.saturating_add(gained).min(u64::from(self.rate.burst) * UNITS_PER_TOKEN);
            self.last = now;
        }
    }
}

/// A limit for each address, and one for all of them together.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    each: Rate,
    max_sources: usize,
    sources: BTreeMap<SocketAddr, TokenBucket>,
    all: TokenBucket,
}

impl RateLimiter {
    /// Counts at most `max_sources` addresses one by one.
    pub(crate) fn new(each: Rate, max_sources: usize, all: Rate, now: Instant) -> Self {
        Self { each, max_sources, sources: BTreeMap::new(), all: TokenBucket::new(all, now) }
    }

    /// Returns how many addresses are counted one by one, under the name `what`.
    pub(crate) fn usage(&self, what: &'static str) -> Usage {
        Usage::new(what, self.sources.len(), self.max_sources)
    }

    /// Returns whether one more to `addr` may pass, and counts it if so.
    pub(crate) fn allow(&mut self, addr: SocketAddr, now: Instant) -> bool {
        self.allow_address(addr, now) && self.all.allow(now)
    }

    /// Applies the limit of one address. A new address is never refused: if there is no room, the node forgets the address that
    /// is furthest from its limit.
    fn allow_address(&mut self, addr: SocketAddr, now: Instant) -> bool {
        if let Some(bucket) = self.sources.get_mut(&addr) {
            return bucket.allow(now);
        }
        if self.sources.len() >= self.max_sources {
            self.sources.retain(|_, bucket| !bucket.is_full(now));
        }
        if self.sources.len() >= self.max_sources {
            let fullest = self.sources.iter().max_by_key(|(_, bucket)| bucket.level);
            if let Some(addr) = fullest.map(|(&addr, _)| addr) {
                self.sources.remove(&addr);
            }
        }
        let new = TokenBucket::new(self.each, now);
        self.sources.entry(addr).or_insert(new).allow(now)
    }
}

/// Lets each key through once in a period.
#[derive(Debug)]
pub(crate) struct OncePer<K> {
    period: Duration,
    max: usize,
    last: BTreeMap<K, Instant>,
    /// Old keys are dropped when there are so many.
    tidy_at: usize,
    /// There is no room before that.
    full_until: Instant,
}

impl<K: Ord> OncePer<K> {
    /// Keeps at most `max` keys. While there are so many, no other key is let through.
    pub(crate) const fn new(period: Duration, max: usize) -> Self {
        Self { period, max, last: BTreeMap::new(), tidy_at: 0, full_until: Instant::from_nanos(0) }
    }

    /// Returns whether the key was let through less than a period ago.
    pub(crate) fn is_recent(&self, key: &K, now: Instant) -> bool {
        self.last.get(key).is_some_and(|&last| now - last < self.period)
    }

    /// Returns whether the key was let through, and is still remembered.
    pub(crate) fn contains(&self, key: &K) -> bool {
        self.last.contains_key(key)
    }

    /// Returns whether the key may pass now, and remembers it if so.
    pub(crate) fn allow(&mut self, key: K, now: Instant) -> bool {
        if self.is_recent(&key, now) {
            return false;
        }
        if self.last.len() >= self.max && now < self.full_until {
            return false;
        }
        if self.last.len() >= self.tidy_at {
            self.last.retain(|_, last| now - *last < self.period);
            self.tidy_at = (2 * self.last.len()).clamp(16, self.max);
        }
        if self.last.len() >= self.max {
            if let Some(oldest) = self.last.values().min() {
                self.full_until = *oldest + self.period;
            }
            return false;
        }
        self.last.insert(key, now);
        true
    }

    pub(crate) fn usage(&self, what: &'static str) -> Usage {
        Usage::new(what, self.last.len(), self.max)
    }
}

/// The usage of one map or queue of a node, and its limit: see [`Node::usage`](crate::Node::usage).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// The stable name of its content, as in metrics: `members`.
    pub what: &'static str,
    /// The current number of entries.
    pub held: usize,
    /// The maximum number of entries. Some limits grow with the cluster, based on its current or its peak number of members.
    pub most: usize,
}

impl Usage {
    pub(crate) const fn new(what: &'static str, held: usize, most: usize) -> Self {
        Self { what, held, most }
    }

    /// Returns whether the limit is exceeded, which would be a bug in this crate.
    pub const fn is_over(&self) -> bool {
        self.held > self.most
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { what, held, most } = self;
        write!(f, "{held} {what}, but the limit is {most}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    fn source(n: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], n))
    }

    #[test]
    fn token_bucket_limits_burst_and_rate() {
        let mut bucket = TokenBucket::new(Rate { per_second: 10, burst: 20 }, at(0));
        let at_once = (0..100).filter(|_| bucket.allow(at(0))).count();
        let in_ten_seconds = (1..=10_000).filter(|&ms| bucket.allow(at(ms))).count();
        assert_eq!((at_once, in_ten_seconds), (20, 100));
    }

    #[test]
    fn new_address_replaces_the_least_limited_one() {
        let each = Rate { per_second: 1, burst: 2 };
        let all = Rate { per_second: 100, burst: 100 };
        let mut limits = RateLimiter::new(each, 3, all, at(0));
        for n in [1, 1, 2, 3, 3] {
            assert!(limits.allow(source(n), at(0)), "{n}");
        }
        assert!(limits.allow(source(4), at(0)), "it takes the place of source 2");
        assert!(!limits.allow(source(1), at(0)) && !limits.allow(source(3), at(0)));
        assert_eq!(limits.sources.len(), 3);
        assert!(limits.allow(source(5), at(9_000)));
        assert_eq!(limits.sources.len(), 1, "addresses with a full allowance are forgotten");
    }
}
