//! Counts the members that answer this node, for a quorum, and detects that the node is cut off.
//!
//! It changes no status: a member that does not answer this node may answer others.
//!
//! If the embedder follows the contacts, this node sends each member an Echo again and again, and counts those that
//! have answered for a whole [`window`]. A node that is cut off loses its contacts before others find it down, because
//! the window is shorter than the quickest suspicion. That does not hold if a firewall rejects datagrams to a node:
//! then others find it down sooner.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::RngExt;

use crate::context::{Context, Timer};
use crate::membership::{Entry, Peer, StatusChange};
use crate::types::Index;
use crate::wire::{Body, Token};
use crate::{Detector, DownReason, Event, Instant, MemberState, Output, QuorumCount, Usage};

/// How many members this node asks. The others are no contacts.
const MAX_TRACKED_MEMBERS: usize = 256;

/// A member that has answered is asked again after a quarter of the window, and one that has not after an eighth.
const PROBES_PER_WINDOW: u32 = 8;

/// How long the members may take to reach this node at the address that it advertises.
const UNREACHED_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an answer counts. The count of the contacts stays valid for half a window more. Together that is the shortest
/// time in which others find a silent node down.
fn window(settings: &Detector) -> Duration {
    (settings.probe_period + settings.suspicion_timeout) * 2 / 3
}

#[derive(Debug, Default)]
pub(crate) struct Quorum {
    is_cut_off: bool,
    /// The last Echo that was sent because nobody had answered.
    isolation_probe: Option<Token>,
    /// The last Echoes, and when they were sent.
    probes: VecDeque<(Token, Instant)>,
    members: BTreeMap<Index, AnsweringMember>,
    /// When this node first had a member, until it is clear whether others reach it at the address that it was told to
    /// advertise.
    unreached_since: Option<Instant>,
    is_reach_known: bool,
}

/// A member that answers.
#[derive(Debug)]
struct AnsweringMember {
    since: Instant,
    /// When the last Echo was sent that it has answered.
    last: Instant,
}

impl Quorum {
    pub(crate) fn usage(&self) -> Usage {
        Usage::new("contacts", self.members.len(), MAX_TRACKED_MEMBERS)
    }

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
        if cx.local.is_reached {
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

    /// Counts the contacts, and asks the members again.
    pub(crate) fn due(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        let window = window(&cx.config.detector);
        self.members.retain(|index, contact| {
            let Some(member) = cx.members.at(*index) else { return false };
            member.is_up() && now.saturating_since(contact.last) < window
        });
        let all = self.members.values();
        let members = all.filter(|contact| now.saturating_since(contact.since) >= window).count();
        cx.output(Output::Quorum(QuorumCount { members, until: now + window / 2 }));

        let token = Token(cx.rng.random());
        self.probes.push_back((token, now));
        if self.probes.len() > PROBES_PER_WINDOW as usize {
            self.probes.pop_front();
        }
        let up = cx.members.iter().filter(|entry| entry.is_up());
        for entry in up.take(MAX_TRACKED_MEMBERS) {
            if let Some(contact) = self.members.get(&entry.id().index)
                && now.saturating_since(contact.last) < window / PROBES_PER_WINDOW * 2
            {
                // It has answered the last Echo.
                continue;
            }
            cx.send_to(entry.id(), Body::Echo(token.into()));
        }
        cx.timers.set(Timer::Quorum, now + window / PROBES_PER_WINDOW);
    }

    /// Returns whether this is the token of the Echo that was sent because nobody had answered.
    pub(crate) fn is_isolation_probe(&self, token: Token) -> bool {
        self.isolation_probe == Some(token)
    }

    /// A process has answered an Echo, perhaps one of these.
    pub(crate) fn handle_echo_reply(&mut self, peer: &Peer, token: Token, cx: &Context<'_>) {
        let Some(&(_, sent)) = self.probes.iter().find(|(probes, _)| *probes == token) else {
            return;
        };
        let Some(member) = cx.members.in_session(peer.hash, peer.session) else { return };
        let new = AnsweringMember { since: cx.now, last: sent };
        let contact = self.members.entry(member.id().index).or_insert(new);
        contact.last = contact.last.max(sent);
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
