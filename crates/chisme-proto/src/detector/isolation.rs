//! Detects that this node is cut off, or that no member reaches it at its advertised address.
//!
//! It changes no status: a member that does not answer this node may answer others.

use std::time::Duration;

use rand::RngExt;

use crate::context::{Context, Timer};
use crate::membership::{Entry, StatusChange};
use crate::wire::{Body, Token};
use crate::{DownReason, Event, Instant, MemberState};

/// How long the members may take to reach this node at the address that it advertises.
const UNREACHED_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Isolation {
    is_cut_off: bool,
    /// The last Echo that was sent because nobody had answered.
    isolation_probe: Option<Token>,
    /// When this node first had a member, until it is clear whether others reach it at the address that it was told to
    /// advertise.
    unreached_since: Option<Instant>,
    is_reach_known: bool,
}

impl Isolation {
    pub(crate) const fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    /// A member has answered a probe of this node, of whatever kind.
    pub(crate) fn answered(&mut self, cx: &mut Context<'_>) {
        if std::mem::take(&mut self.is_cut_off) {
            cx.event(Event::Reconnected);
        }
    }

    /// A node is no longer cut off if the last unreachable member turns out to have left or exited.
    pub(crate) fn on_change(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        if self.is_cut_off
            && !change.status.is_up()
            && !cx.members.iter().any(|entry| is_unreachable(entry, cx))
        {
            self.answered(cx);
        }
    }

    /// Checks once in a probe period whether somebody answers. If nobody does, and a member is missing, this node may be
    /// cut off.
    ///
    /// Several probes in a row may go to the members that are missing. So after the first one without an answer, this node
    /// asks its neighbours, too.
    pub(crate) fn check(&mut self, cx: &mut Context<'_>) {
        let Some(silence) = cx.local.health.unanswered_for(cx.now) else { return };
        if self.is_cut_off {
            return;
        }
        if silence < cx.config.detector.probe_period * 3 / 2 {
            return;
        }
        if silence >= cx.local.health.isolation_timeout()
            && cx.members.iter().any(|entry| is_unreachable(entry, cx))
        {
            self.is_cut_off = true;
            cx.event(Event::CutOff);
            // The others may be at new addresses.
            cx.timers.set_earlier(Timer::Seeds, cx.now);
            return;
        }
        let token = Token(cx.rng.random());
        self.isolation_probe = Some(token);
        for to in cx.members.neighbours(cx.local.hash) {
            cx.send_to(to, Body::Echo(token.into()));
        }
    }

    /// Tells the user once if no member reaches this node at an address that it names. Members ask there before they send
    /// anything else. If the node has found its addresses itself, membership works without them, but clients of its services
    /// do not.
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
            cx.event(Event::Unreached { advertised, observed: cx.local.observed });
        }
    }

    /// Returns whether this is the token of the Echo that was sent because nobody had answered.
    pub(crate) fn is_isolation_probe(&self, token: Token) -> bool {
        self.isolation_probe == Some(token)
    }
}

/// Returns whether a member is silent and should not be. One that has left or crashed is not missed.
fn is_unreachable(entry: &Entry, cx: &Context<'_>) -> bool {
    match entry.state() {
        MemberState::Suspect => true,
        MemberState::Down => {
            let reason = cx.members.cause(entry).map(|cause| cause.reason);
            let has_ended =
                matches!(reason, Some(DownReason::ProcessExited | DownReason::Restarted));
            !entry.status.is_forgotten && !has_ended
        }
        MemberState::Alive | MemberState::Left => false,
    }
}
