//! Finds reported members that do not exist.
//!
//! A faulty member may report thousands of invented ones. The probes of foca reach one member a
//! second, so they would take hours to remove them, and would hardly ever reach a real one.
//!
//! A member is confirmed once it has answered this node. If there are many unconfirmed ones, and one fails, the
//! node asks [`MORE`] others at once. Each of them that fails allows [`MORE`] again. So the number of questions
//! grows while most of the members asked do not exist, and the questions cease when most answer.

use std::time::Duration;

use super::{FailureDetector, MAX_ASKED};
use crate::Instant;
use crate::context::{Context, Timer};
use crate::types::{Id, NameHash};

/// How many members are asked because one failed.
const MORE: usize = 4;

/// How many members are asked at once to make room for others. So a node that joins thousands knows them after seconds.
const CONFIRMED_AT_ONCE: usize = 64;

/// How often the node asks a confirmed member while it looks for invented ones.
const PERIOD: Duration = Duration::from_millis(150);

/// How long the search goes on after the last failure: invented members stay suspects for some time.
const LASTS: Duration = Duration::from_secs(10);

/// From this number on, unconfirmed members may have been invented.
const SUSPICIOUS: usize = 128;

/// The search for invented members.
#[derive(Debug, Default)]
pub(super) struct Invented {
    /// How many more members may be asked.
    allowed: usize,
    /// When the search ends, unless another member fails.
    until: Instant,
    /// The unconfirmed and the confirmed member that this node asked last.
    last_unconfirmed: NameHash,
    last_confirmed: NameHash,
}

impl Invented {
    fn allow(&mut self, members: usize, cx: &mut Context<'_>) {
        self.allowed = members.min(MAX_ASKED);
        self.until = cx.now + LASTS;
        if cx.timers.at(Timer::Invented).is_none() {
            cx.timers.set(Timer::Invented, cx.now);
        }
    }

    /// Others have found a member down. That keeps a search going, but begins none: after each crash in a large cluster, all
    /// members would begin one.
    pub(super) fn found_down_by_others(&mut self, id: &Id, cx: &mut Context<'_>) {
        if cx.now < self.until {
            self.member_silent(id, cx);
        }
    }

    /// A member did not answer. If it never has, others may not exist either.
    pub(super) fn member_silent(&mut self, id: &Id, cx: &mut Context<'_>) {
        let are_many = cx.members.up() >= cx.members.answered() + SUSPICIOUS;
        if !are_many && cx.now >= self.until {
            return;
        }
        if cx.me.hearing.is_silent(&cx.config.detector, cx.now) {
            // No member can answer.
            return;
        }
        let Some(entry) = cx.members.exactly(id) else { return };
        if !entry.has_answered {
            self.allow(self.allowed + MORE, cx);
        }
    }
}

impl FailureDetector {
    /// There is no room for further unconfirmed members. Each one that answers makes room.
    pub(crate) fn find_invented(&mut self, cx: &mut Context<'_>) {
        self.invented.allow(CONFIRMED_AT_ONCE.max(self.invented.allowed), cx);
    }

    pub(crate) fn invented_due(&mut self, cx: &mut Context<'_>) {
        if cx.now >= self.invented.until {
            return;
        }
        self.ask_confirmed(cx);
        while self.invented.allowed > 0 {
            let is_asked = self.ask_unconfirmed(cx);
            self.invented.allowed = if is_asked { self.invented.allowed - 1 } else { 0 };
        }
        self.set_timer(cx);
        cx.timers.set(Timer::Invented, cx.now + PERIOD);
    }

    /// Asks the next member that is confirmed: the crash of a real member must not wait until the invented ones are gone. Others
    /// may suspect it already, but that news can get lost among the invented ones.
    fn ask_confirmed(&mut self, cx: &Context<'_>) {
        let mut confirmed =
            cx.members.up_after(self.invented.last_confirmed).filter(|entry| entry.has_answered);
        if let Some(next) = confirmed.find(|entry| !self.is_asking(&entry.id())) {
            self.invented.last_confirmed = next.hash();
            self.start_urgent_inquiry(next.id(), cx);
        }
    }

    /// Asks the next member that is not confirmed. Returns false if there is none, or too many are being asked.
    fn ask_unconfirmed(&mut self, cx: &Context<'_>) -> bool {
        let mut unconfirmed = cx
            .members
            .after(self.invented.last_unconfirmed)
            .filter(|entry| entry.is_alive() && !entry.has_answered);
        let next = unconfirmed.find(|entry| !self.is_asking(&entry.id()));
        let Some(next) = next else { return false };
        self.invented.last_unconfirmed = next.hash();
        self.start_inquiry(next.id(), cx)
    }
}
