//! Rate limits for replies to unvalidated addresses.
//!
//! A Hello isn't bound to a receiver, so an attacker who captures one can replay it to any node,
//! from any source address. A replay must neither trigger a second reply nor exhaust the budget for
//! legitimate nodes:
//!
//! - Each Hello carries a timestamp. If it is within [`RECENT_HELLO_AGE`], the node remembers the
//!   Hello's tag for as long as it stays recent, and ignores duplicates.
//! - An older Hello is either a replay or comes from a node with a skewed clock. These are answered
//!   from a separate, smaller budget.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use super::Security;
use crate::context::Context;
use crate::crypto::TAG_LEN;
use crate::limit::{Rate, RateLimiter};
use crate::membership::Peer;
use crate::wire::Hello;
use crate::{Instant, Usage};

/// A datagram's authentication tag, which uniquely identifies it.
type Tag = [u8; TAG_LEN];

/// The maximum age, including clock skew, at which a Hello still counts as recent.
const RECENT_HELLO_AGE: Duration = Duration::from_secs(60);

/// The total rate limit for replies to recent Hellos.
const RECENT_HELLO_RATE: Rate = Rate { per_second: 1_000, burst: 2_000 };
const OLD_HELLO_RATE: Rate = Rate { per_second: 100, burst: 100 };
const NOTICE_RATE: Rate = Rate { per_second: 100, burst: 100 };
const ANSWER_RATE_PER_ADDRESS: Rate = Rate { per_second: 10, burst: 20 };

/// The maximum number of addresses that are rate limited individually.
const MAX_ADDRESSES: usize = 1_024;

/// The class of datagram being answered. Each class has its own rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AnswerClass {
    /// A Hello that was sent less than [`RECENT_HELLO_AGE`] ago.
    RecentHello,
    /// An older Hello, or one from a node with a skewed clock.
    OldHello,
    /// A datagram with a stale or implausible session, or a revoked key.
    Outdated,
}

/// The recently seen tags and the reply rate limiter for each [`AnswerClass`]. The classes are
/// independent, so an attacker who replays old datagrams can't use up the rate limit for recent
/// Hellos, even by spoofing a legitimate address.
#[derive(Debug)]
pub(super) struct Answers([Answered; 3]);

#[derive(Debug)]
struct Answered {
    tags: RecentTags,
    budget: RateLimiter,
}

impl Answers {
    pub(super) fn new(now: Instant) -> Self {
        Self([RECENT_HELLO_RATE, OLD_HELLO_RATE, NOTICE_RATE].map(|to_all| Answered {
            tags: RecentTags::default(),
            budget: RateLimiter::new(ANSWER_RATE_PER_ADDRESS, MAX_ADDRESSES, to_all, now),
        }))
    }

    /// Records a datagram's tag. Returns `false` if it has been seen before.
    pub(super) fn is_first(&mut self, class: AnswerClass, tag: Tag, now: Instant) -> bool {
        self.0[class as usize].tags.insert(tag, now)
    }

    /// Returns whether the rate limit allows another reply to `to`.
    pub(super) fn may_answer(&mut self, class: AnswerClass, to: SocketAddr, now: Instant) -> bool {
        self.0[class as usize].budget.allow(to, now)
    }

    pub(super) fn usage(&self) -> [Usage; 6] {
        let [recent, old, outdated] = &self.0;
        [
            recent.tags.usage("recent_hellos"),
            old.tags.usage("old_hellos"),
            outdated.tags.usage("outdated_datagrams"),
            recent.budget.usage("addresses_answered"),
            old.budget.usage("addresses_answered_late"),
            outdated.budget.usage("addresses_notified"),
        ]
    }
}

/// Classifies a Hello received at the wall-clock time `unix_millis`.
pub(super) fn class_of(hello: &Hello, unix_millis: u64) -> AnswerClass {
    class_at(unix_millis, hello.sent_at)
}

/// Classifies a Hello or Redial by comparing its timestamp with the local wall clock.
pub(super) fn class_at(unix_millis: u64, sent_at: u64) -> AnswerClass {
    let is_recent = u128::from(unix_millis.abs_diff(sent_at)) <= RECENT_HELLO_AGE.as_millis();
    if is_recent { AnswerClass::RecentHello } else { AnswerClass::OldHello }
}

/// Recently seen tags, in two generations. When `young` is full or reaches the retention time, it
/// replaces `old`.
#[derive(Debug, Default)]
struct RecentTags {
    young: BTreeSet<Tag>,
    old: BTreeSet<Tag>,
    /// When `young` was started.
    since: Instant,
}

impl RecentTags {
    /// The maximum number of tags in one set.
    const MAX: usize = 16_384;

    /// How long tags are kept. If the sender's clock is ahead by [`RECENT_HELLO_AGE`], its Hello
    /// counts as recent for twice that duration.
    const RETENTION: Duration = Duration::from_secs(2 * RECENT_HELLO_AGE.as_secs());

    fn insert(&mut self, tag: Tag, now: Instant) -> bool {
        if self.young.len() >= Self::MAX || now - self.since >= Self::RETENTION {
            self.old = std::mem::take(&mut self.young);
            self.since = now;
        }
        !self.old.contains(&tag) && self.young.insert(tag)
    }

    fn usage(&self, what: &'static str) -> Usage {
        Usage::new(what, self.young.len() + self.old.len(), 2 * Self::MAX)
    }
}

impl Security {
    /// Returns whether this node may answer a Hello.
    pub(crate) fn may_answer_hello(
        &mut self,
        peer: &Peer,
        hello: &Hello,
        cx: &mut Context<'_>,
    ) -> bool {
        let class = class_of(hello, cx.local.clock.unix_millis(cx.now));
        self.may_answer(class, peer.from, cx)
    }

    /// Returns whether the rate limit allows another reply to `to`, and counts suppressed replies.
    pub(super) fn may_answer(
        &mut self,
        class: AnswerClass,
        to: SocketAddr,
        cx: &mut Context<'_>,
    ) -> bool {
        let may = self.answers.may_answer(class, to, cx.now);
        if !may {
            cx.counters.answers_limited += 1;
        }
        may
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_800_000_000_000;

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    fn answers() -> Answers {
        Answers::new(at(0))
    }

    fn address(n: u16) -> SocketAddr {
        ([10, 0, n.to_be_bytes()[0], n.to_be_bytes()[1]], 4747).into()
    }

    fn tag(n: usize) -> Tag {
        (n as u128).to_be_bytes()
    }

    #[test]
    fn hello_is_recent_for_a_minute() {
        for (sent_after, received, expected) in [
            (0, 0, AnswerClass::RecentHello),
            (0, 60, AnswerClass::RecentHello),
            (0, 61, AnswerClass::OldHello),
            (60, 0, AnswerClass::RecentHello),
            (61, 0, AnswerClass::OldHello),
        ] {
            let class = class_at(START + received * 1_000, START + sent_after * 1_000);
            assert_eq!(class, expected, "sent at {sent_after} s, received at {received} s");
        }
    }

    #[test]
    fn recent_hello_is_remembered_until_old() {
        let mut answers = answers();
        let mut is_first =
            |n, second| answers.is_first(AnswerClass::RecentHello, tag(n), at(second));
        assert!(is_first(0, 100));
        for second in (101..=220).step_by(7) {
            assert!(is_first(usize::try_from(second).expect("small"), second));
            assert!(!is_first(0, second), "{second} s");
        }
    }

    #[test]
    fn old_hellos_do_not_displace_recent_ones() {
        let mut answers = answers();
        assert!(answers.is_first(AnswerClass::RecentHello, tag(0), at(0)));
        for n in 1..100_000 {
            answers.is_first(AnswerClass::OldHello, tag(n), at(1));
        }
        assert!(!answers.is_first(AnswerClass::RecentHello, tag(0), at(1)));
        assert!(!answers.usage().iter().any(Usage::is_over), "{:?}", answers.usage());
    }

    #[test]
    fn old_hellos_do_not_exhaust_budget_for_recent_ones() {
        let mut answers = answers();
        let replays = (0..2_000).filter(|&n| {
            let to = address(n);
            answers.may_answer(AnswerClass::OldHello, to, at(0))
        });
        assert_eq!(replays.count(), 100);
        let outdated = (0..2_000).filter(|&n| {
            let to = address(n);
            answers.may_answer(AnswerClass::Outdated, to, at(0))
        });
        assert_eq!(outdated.count(), 100);
        let recent = (2_000..3_500)
            .filter(|&n| answers.may_answer(AnswerClass::RecentHello, address(n), at(0)));
        assert_eq!(recent.count(), 1_500, "more addresses than are counted one by one");
    }

    #[test]
    fn spoofed_replays_do_not_exhaust_per_address_budget() {
        let mut answers = answers();
        for _ in 0..100 {
            answers.may_answer(AnswerClass::OldHello, address(1), at(0));
        }
        assert!(answers.may_answer(AnswerClass::RecentHello, address(1), at(0)));
    }
}
