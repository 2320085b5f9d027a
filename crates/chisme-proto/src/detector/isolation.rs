//! Detects that this node is isolated, or unreachable at its advertised address.
//!
//! This component never changes a member's status, because a member that does not answer this node
//! may still answer other nodes.

use std::time::Duration;

use rand::RngExt;

use crate::context::{Context, Timer};
use crate::membership::StatusChange;
use crate::wire::{Body, Token};
use crate::{Event, Instant, Warning};

/// How long to wait for a member to reach the advertised address before warning the user.
const UNREACHED_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Isolation {
    is_cut_off: bool,
    /// The token of the latest Echo sent to check for isolation.
    isolation_probe: Option<Token>,
    /// When this node started waiting for a member to reach it at its advertised address.
    unreached_since: Option<Instant>,
    is_reach_known: bool,
}

impl Isolation {
    pub(crate) const fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    /// Clears the isolated state. Called when a member answers any kind of probe.
    pub(crate) fn answered(&mut self, cx: &mut Context<'_>) {
        if std::mem::take(&mut self.is_cut_off) {
            cx.event(Event::Reconnected);
        }
    }

    /// Handles a member that is no longer up.
    ///
    /// If it went missing while no member answers, the isolation begins with its Down, so that the
    /// agent's last view includes that member. If the last missing member turns out to have left or
    /// exited, the isolation ends.
    pub(crate) fn on_change(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        if change.status.is_up() {
            return;
        }
        let is_missing = cx.members.get(&change.id).is_some_and(|one| cx.members.is_missing(one));
        if change.was_up && is_missing && is_unanswered(cx) {
            self.begin(cx);
        }
        self.end_if_none_is_missing(cx);
    }

    pub(crate) fn end_if_none_is_missing(&mut self, cx: &mut Context<'_>) {
        if self.is_cut_off && !cx.members.is_any_missing() {
            self.answered(cx);
        }
    }

    /// Reports isolation if probes keep going unanswered while a member is unreachable. Called once
    /// per probe period.
    ///
    /// Consecutive probes may all happen to target failed members, so after the first unanswered
    /// probe this node also sends an Echo to its neighbours.
    pub(crate) fn check(&mut self, cx: &mut Context<'_>) {
        let Some(silence) = cx.local.health.unanswered_for(cx.now) else { return };
        if self.is_cut_off {
            return;
        }
        if silence < cx.config.detector.probe_period * 3 / 2 {
            return;
        }
        // A host that answers shows that the network works, and that its member is only frozen.
        if is_unanswered(cx) && cx.members.is_any_missing() && !cx.members.is_any_busy() {
            return self.begin(cx);
        }
        let token = Token(cx.rng.random());
        self.isolation_probe = Some(token);
        for to in cx.members.neighbours(cx.local.hash) {
            cx.send_to(to, Body::Echo(token.into()));
        }
    }

    /// Warns once if no member reaches this node at an advertised address.
    ///
    /// Members try the advertised addresses first, so a working address is confirmed quickly. If
    /// the address was auto-detected, the check only runs when the node has services: membership
    /// still works with a wrong address, but clients cannot reach the services.
    pub(crate) fn check_advertised(&mut self, has_services: bool, cx: &mut Context<'_>) {
        let is_needed = has_services || !cx.config.endpoint_is_guess;
        if self.is_reach_known || !is_needed || cx.members.up() == 0 {
            return;
        }
        if !cx.local.address_table.is_empty() {
            self.is_reach_known = true;
            return;
        }
        let since = *self.unreached_since.get_or_insert(cx.now);
        if cx.now.saturating_since(since) < UNREACHED_TIMEOUT {
            return;
        }
        self.is_reach_known = true;
        if let Some(advertised) = cx.local.endpoints.all().next() {
            cx.warn(Warning::Unreached { advertised, observed: cx.local.observed });
        }
    }

    /// Returns whether `token` belongs to the latest Echo sent to check for isolation.
    pub(crate) fn is_isolation_probe(&self, token: Token) -> bool {
        self.isolation_probe == Some(token)
    }

    fn begin(&mut self, cx: &mut Context<'_>) {
        if self.is_cut_off {
            return;
        }
        self.is_cut_off = true;
        cx.event(Event::CutOff);
        // Retry the seeds now, in case the other members have moved to new addresses.
        cx.timers.set_earlier(Timer::Seeds, cx.now);
    }
}

/// Returns whether no member has answered for so long that this node may be isolated.
fn is_unanswered(cx: &Context<'_>) -> bool {
    let health = &cx.local.health;
    health.unanswered_for(cx.now).is_some_and(|silence| silence >= health.isolation_timeout())
}
