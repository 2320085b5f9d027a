//! Schedules the checks of members with services. A check is a few rounds of probes to all addresses of a member.
//!
//! Membership needs a path only when it has something to send, but clients call a service at once. Without these checks, a
//! newcomer offers unreachable addresses for 21 s among 20 members of two sites.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt;

use crate::context::{Context, Timer};
use crate::types::{Id, Index};
use crate::{Instant, Usage};

/// The rounds of one check. At 30 % packet loss, one check in thirty fails although the member is reachable.
const ROUNDS: u8 = 5;

/// First rounds are spread over this time for each member. So a newcomer checks, and is checked by, 200 members a second.
const SPREAD_PER_MEMBER: Duration = Duration::from_millis(5);

/// The running checks, at most one for each member.
#[derive(Debug, Default)]
pub(crate) struct ReachabilityChecks {
    checks: BTreeMap<Index, Check>,
    due: BTreeSet<(Instant, Index)>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Check {
    pub(crate) member: Id,
    /// Whether the member has answered directly since the check began.
    pub(crate) is_answered: bool,
    rounds: u8,
    due: Instant,
}

impl Check {
    /// Returns whether all rounds have had their time.
    pub(crate) const fn is_over(&self) -> bool {
        self.rounds >= ROUNDS
    }
}

impl ReachabilityChecks {
    /// `places` is the size of the member table.
    pub(crate) fn usage(&self, places: usize) -> Usage {
        Usage::new("reachability_checks", self.checks.len(), places)
    }

    /// Starts a check after a random delay, because all nodes learn of a new service at the same moment.
    pub(crate) fn start_soon(&mut self, member: Id, cx: &mut Context<'_>) {
        let members = u32::try_from(cx.members.up()).unwrap_or(u32::MAX);
        let delay = SPREAD_PER_MEMBER * cx.rng.random_range(0..=members);
        self.start_at(member, cx.now + delay, cx);
    }

    /// Starts a check at once, unless one is running.
    pub(crate) fn start_now(&mut self, member: Id, cx: &mut Context<'_>) {
        let running = self.checks.get(&member.index);
        if running.is_none_or(|check| check.member != member || check.is_answered) {
            self.start_at(member, cx.now, cx);
        }
    }

    fn start_at(&mut self, member: Id, due: Instant, cx: &mut Context<'_>) {
        self.end(member.index);
        self.insert(Check { member, is_answered: false, rounds: 0, due }, cx);
    }

    /// A member has answered directly.
    pub(crate) fn answered(&mut self, member: &Id) {
        if let Some(check) = self.checks.get_mut(&member.index) {
            check.is_answered = true;
        }
    }

    /// Removes a check that is due, and returns it. Call [`repeat`](Self::repeat) if it has to go on.
    pub(crate) fn take_due(&mut self, cx: &mut Context<'_>) -> Option<Check> {
        let &(due, index) = self.due.first()?;
        if due > cx.now {
            cx.timers.set(Timer::Reachability, due);
            return None;
        }
        self.end(index)
    }

    /// Schedules the next round. After the last one, all unreachable members together get one round in each probe period.
    pub(crate) fn repeat(&mut self, check: Check, cx: &mut Context<'_>) {
        let settings = &cx.config.detector;
        let mut wait = settings.probe_timeout / 2;
        if check.is_over() {
            let running = u32::try_from(self.checks.len() + 1).unwrap_or(u32::MAX);
            wait = settings.probe_period.saturating_mul(running);
        }
        let rounds = check.rounds.saturating_add(1);
        self.insert(Check { rounds, due: cx.now + wait, ..check }, cx);
    }

    pub(crate) fn end(&mut self, index: Index) -> Option<Check> {
        let check = self.checks.remove(&index)?;
        self.due.remove(&(check.due, index));
        Some(check)
    }

    fn insert(&mut self, check: Check, cx: &mut Context<'_>) {
        self.checks.insert(check.member.index, check);
        self.due.insert((check.due, check.member.index));
        cx.timers.set_earlier(Timer::Reachability, check.due);
    }
}
