//! Chooses the members to which this node keeps a lifeline: an idle TCP connection.
//!
//! When a member's process exits, its kernel closes the lifeline immediately, and this node probes the member. A lifeline
//! carries no gossip, and a closed lifeline alone proves nothing. The driver owns the sockets.

use std::net::SocketAddr;
use std::time::Duration;

use crate::context::{Action, Carrier, Context, Timer};
use crate::membership::{Entry, StatusChange};
use crate::types::Id;
use crate::wire::Body;
use crate::{Instant, LifelineId, Output, Usage};

/// How many members this node keeps a lifeline to.
const MAX_LIFELINES: usize = 3;

/// How long after a change of the members the lifelines move. Then the changes of a moment count together.
const REBALANCE_DELAY: Duration = Duration::from_millis(50);

/// The same while churn is high. A newcomer gets the member table in the order of name hashes. If it chose from the first pages,
/// all newcomers would open lifelines to the same three members.
const REBALANCE_DELAY_IN_CHURN: Duration = Duration::from_secs(2);

/// The wait before this node opens a lifeline again. It doubles after each lifeline that was shorter than [`STABLE_LIFELINE_THRESHOLD`].
const MIN_RECONNECT_BACKOFF: Duration = Duration::from_secs(1);
const STABLE_LIFELINE_THRESHOLD: Duration = Duration::from_secs(10);

/// Until the next attempt after TCP works again, a crash takes 4 s to detect instead of
/// milliseconds (`lifelines_return_soon_after_a_firewall_has_reset_them`).
const MAX_RECONNECT_BACKOFF: Duration = Duration::from_secs(8);

/// The wait for the path of a member, which doubles, too. A path that is found ends the wait.
const MIN_PATH_BACKOFF: Duration = Duration::from_millis(200);
const MAX_PATH_BACKOFF: Duration = Duration::from_secs(300);

/// The lifelines of this node.
#[derive(Debug, Default)]
pub(crate) struct Lifelines {
    watched: Vec<Watched>,
    last: u64,
    /// Whether the timer waits for [`REBALANCE_DELAY_IN_CHURN`].
    is_postponed: bool,
}

/// A member to which this node keeps a lifeline, or would like to.
#[derive(Debug)]
struct Watched {
    member: Id,
    lifeline: Option<LifelineId>,
    /// Where the last lifeline went.
    addr: Option<SocketAddr>,
    /// When the lifeline was opened, or will be.
    at: Instant,
    /// How often it has failed in a row.
    failures: u32,
    /// How often it had to wait, because the member had no path to an address that it names.
    waits: u32,
}

impl Watched {
    /// Returns whether this watches a member. A connection to an address that the member has given up never ends.
    fn leads_to(&self, member: &Entry) -> bool {
        self.member == member.id() && self.addr.is_none_or(|addr| member.endpoints().contains(addr))
    }
}

impl Lifelines {
    pub(crate) fn usage(&self) -> Usage {
        Usage::new("lifelines", self.watched.len(), MAX_LIFELINES)
    }

    pub(crate) fn on_change(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        if change.changes_who_is_up || change.has_moved {
            self.rebalance(cx);
        }
    }

    /// This host has lost an address. Connections from it would stay silent when a member exits.
    pub(crate) fn reopen(&mut self, cx: &mut Context<'_>) {
        for lifeline in std::mem::take(&mut self.watched).into_iter().filter_map(|one| one.lifeline)
        {
            cx.output(Output::CloseLifeline(lifeline));
        }
        self.rebalance(cx);
    }

    /// The members or their addresses have changed, so the lifelines may have to move.
    pub(crate) fn rebalance(&mut self, cx: &mut Context<'_>) {
        if !cx.config.lifelines {
            return;
        }
        if !cx.has_high_churn() {
            cx.timers.set_earlier(Timer::Lifelines, cx.now + REBALANCE_DELAY);
        } else if !self.is_postponed {
            self.is_postponed = true;
            cx.timers.set(Timer::Lifelines, cx.now + REBALANCE_DELAY_IN_CHURN);
        }
    }

    /// Opens the lifelines that are missing.
    pub(crate) fn due(&mut self, cx: &mut Context<'_>) {
        self.is_postponed = false;
        self.choose(cx);
        for one in &mut self.watched {
            if one.lifeline.is_some() {
                continue;
            }
            if one.at > cx.now {
                cx.timers.set_earlier(Timer::Lifelines, one.at);
                continue;
            }
            let Some(entry) = cx.members.at(one.member.index) else { continue };
            // A connection to an address that the member does not name would end at a balancer or a NAT.
            let Some(addr) = entry.named_path() else {
                if entry.path().is_none() {
                    cx.act(Action::FindPath(one.member));
                }
                let wait = MIN_PATH_BACKOFF.saturating_mul(2_u32.saturating_pow(one.waits));
                one.at = cx.now + wait.min(MAX_PATH_BACKOFF);
                one.waits += 1;
                cx.timers.set_earlier(Timer::Lifelines, one.at);
                continue;
            };
            self.last += 1;
            let lifeline = LifelineId(self.last);
            one.lifeline = Some(lifeline);
            one.addr = Some(addr);
            one.at = cx.now;
            cx.counters.lifelines_opened += 1;
            cx.act(Action::Send {
                to: addr,
                session: one.member.session,
                body: Body::Lifeline,
                by: Carrier::Lifeline(lifeline),
            });
        }
    }

    /// Watches the next members in the order of name hashes, as far as they listen. Closes the
    /// lifelines to others.
    fn choose(&mut self, cx: &mut Context<'_>) {
        let mut old = std::mem::take(&mut self.watched);
        for entry in cx.members.up_after(cx.local.hash).take(MAX_LIFELINES) {
            if !entry.accepts_lifelines {
                continue;
            }
            let member = entry.id();
            let watched = match old.iter().position(|one| one.leads_to(entry)) {
                Some(place) => old.swap_remove(place),
                None => Watched {
                    member,
                    lifeline: None,
                    addr: None,
                    at: cx.now,
                    failures: 0,
                    waits: 0,
                },
            };
            self.watched.push(watched);
        }
        for one in old {
            if let Some(lifeline) = one.lifeline {
                cx.output(Output::CloseLifeline(lifeline));
            }
        }
    }

    /// A member answers at another address than before. Its lifeline may have waited for that.
    pub(crate) fn path_found(&mut self, member: &Id, cx: &mut Context<'_>) {
        for one in &mut self.watched {
            if one.member.index == member.index && one.waits > 0 {
                one.at = cx.now;
                one.waits = 0;
                cx.timers.set_earlier(Timer::Lifelines, cx.now);
            }
        }
    }

    /// A lifeline has ended. Returns the member at its other end, if this node still wants to watch it.
    pub(crate) fn ended(&mut self, lifeline: LifelineId, cx: &mut Context<'_>) -> Option<Id> {
        let one = self.watched.iter_mut().find(|one| one.lifeline == Some(lifeline))?;
        cx.counters.lifelines_ended += 1;
        let has_lasted = cx.now.saturating_since(one.at) >= STABLE_LIFELINE_THRESHOLD;
        one.failures = if has_lasted { 0 } else { one.failures + 1 };
        let wait = MIN_RECONNECT_BACKOFF
            .saturating_mul(2_u32.saturating_pow(one.failures))
            .min(MAX_RECONNECT_BACKOFF);
        one.lifeline = None;
        one.at = cx.now + wait;
        cx.timers.set_earlier(Timer::Lifelines, one.at);
        Some(one.member)
    }
}
