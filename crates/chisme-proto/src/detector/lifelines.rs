//! Chooses the members to which this node keeps a lifeline: an idle TCP connection.
//!
//! When a member's process exits, its kernel closes the lifeline immediately, and this node probes
//! the member. A lifeline carries no gossip, and a closed lifeline alone proves nothing. The driver
//! owns the sockets.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::context::{Action, Carrier, Context, Lifeline, Timer};
use crate::membership::{Entry, LIFELINES_PER_NODE, Peer, StatusChange};
use crate::types::Id;
use crate::wire::Body;
use crate::{Config, Instant, LifelineId, Output, Usage, Warning};

/// How long to wait before choosing new lifeline targets, so that a burst of membership changes
/// causes only one rebalance.
const REBALANCE_DELAY: Duration = Duration::from_millis(50);

/// The delay used instead of [`REBALANCE_DELAY`] while churn is high.
///
/// A joining node receives the member table in name hash order. If it picked targets from the first
/// pages, every joining node would connect to the same three members.
const REBALANCE_DELAY_IN_CHURN: Duration = Duration::from_secs(2);

/// The initial reconnect delay. It doubles each time a lifeline closes within
/// [`STABLE_LIFELINE_THRESHOLD`] of being opened.
const MIN_RECONNECT_BACKOFF: Duration = Duration::from_secs(1);
const STABLE_LIFELINE_THRESHOLD: Duration = Duration::from_secs(10);

/// The maximum reconnect delay. It is short because, while a lifeline is disconnected, detecting a
/// crash takes 4 s instead of milliseconds. See the test
/// `lifelines_return_soon_after_a_firewall_has_reset_them`.
const MAX_RECONNECT_BACKOFF: Duration = Duration::from_secs(8);

/// The initial retry delay while a member has no usable path. It doubles with each attempt, and is
/// cut short when a path is found.
const MIN_PATH_BACKOFF: Duration = Duration::from_millis(200);
const MAX_PATH_BACKOFF: Duration = Duration::from_secs(300);

/// The number of consecutive failed connection attempts after which TCP counts as blocked. Fewer
/// can be due to packet loss.
const BLOCKED_AFTER_ATTEMPTS: u32 = 3;

/// This node's outgoing lifelines, and what lifelines reveal about the network.
#[derive(Debug, Default)]
pub(crate) struct Lifelines {
    watched: Vec<Watched>,
    last: u64,
    /// Whether a rebalance is already scheduled with [`REBALANCE_DELAY_IN_CHURN`].
    is_postponed: bool,
    /// The local address from which the latest lifeline of a remote member came, if it did.
    proxy: Option<IpAddr>,
}

/// A member chosen as a lifeline target, whether or not it is currently connected.
#[derive(Debug)]
struct Watched {
    member: Id,
    lifeline: Option<LifelineId>,
    /// The remote address of the most recent lifeline.
    addr: Option<SocketAddr>,
    /// When the lifeline was opened or, while disconnected, when the next attempt is due.
    at: Instant,
    /// The number of consecutive lifelines that failed or closed early.
    failures: u32,
    /// The number of consecutive lifelines that could not be opened while the member was alive.
    blocked: u32,
    /// The number of attempts deferred because the member had no path to an advertised address.
    waits: u32,
}

impl Watched {
    /// Returns the member's address if TCP connections to it keep failing.
    fn blocked_address(&self, now: Instant) -> Option<SocketAddr> {
        let is_open = self.lifeline.is_some() && now - self.at >= STABLE_LIFELINE_THRESHOLD;
        if is_open || self.blocked < BLOCKED_AFTER_ATTEMPTS { None } else { self.addr }
    }

    /// Returns whether this lifeline targets `member` at an address that it still advertises. A
    /// connection to an abandoned address would stay open when the member exits.
    fn leads_to(&self, member: &Entry) -> bool {
        self.member == member.id() && self.addr.is_none_or(|addr| member.endpoints().contains(addr))
    }
}

impl Lifelines {
    pub(crate) fn usage(&self) -> Usage {
        Usage::new("lifelines", self.watched.len(), LIFELINES_PER_NODE)
    }

    pub(crate) fn warnings(&self, config: &Config, now: Instant) -> Vec<Warning> {
        if !config.lifelines {
            return vec![Warning::LifelinesDisabled];
        }
        let mut warnings = Vec::new();
        if !config.accepts_lifelines {
            warnings.push(Warning::NotListening);
        }
        if let Some(to) = self.watched.iter().find_map(|one| one.blocked_address(now)) {
            warnings.push(Warning::TcpBlocked { to });
        }
        if let Some(from) = self.proxy {
            warnings.push(Warning::ProxyIntercepts { from });
        }
        warnings
    }

    /// Notes where an incoming lifeline came from. If a member on another host connects from an
    /// address of this host, a proxy has forwarded the connection.
    pub(crate) fn accepted(&mut self, peer: &Peer, cx: &Context<'_>) {
        let mut addresses: Vec<SocketAddr> = peer.sender.endpoints.iter().collect();
        if let Some(member) = cx.members.in_session(peer.hash, peer.session) {
            addresses.extend(member.path());
            addresses.extend(member.seen().map(|(addr, _)| addr));
        }
        if addresses.is_empty() || addresses.iter().any(|addr| is_local(addr.ip(), cx)) {
            return;
        }
        self.proxy = Some(peer.from.ip()).filter(|from| is_local(*from, cx));
    }

    pub(crate) fn on_change(&mut self, change: &StatusChange, cx: &mut Context<'_>) {
        if change.changes_who_is_up || change.has_moved {
            self.rebalance(cx);
        }
    }

    /// Reopens all lifelines. Called when this host loses an IP address, because connections made
    /// from that address can no longer detect that a member has exited.
    pub(crate) fn reopen(&mut self, cx: &mut Context<'_>) {
        for lifeline in std::mem::take(&mut self.watched).into_iter().filter_map(|one| one.lifeline)
        {
            cx.output(Output::CloseLifeline(lifeline));
        }
        self.rebalance(cx);
    }

    /// Schedules an update of the lifeline targets. Called when members or their addresses change.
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

    /// Updates the lifeline targets and opens any connections that are due.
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
            // Connect only to an advertised address. Any other address probably belongs to a load
            // balancer or NAT rather than to the member.
            let Some(addr) = entry.advertised_path() else {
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

    /// Chooses this node's successors on the name hash ring as lifeline targets, omitting any that
    /// do not accept lifelines. Closes the lifelines to former targets.
    fn choose(&mut self, cx: &mut Context<'_>) {
        let mut old = std::mem::take(&mut self.watched);
        for entry in cx.members.up_after(cx.local.hash).take(LIFELINES_PER_NODE) {
            if !entry.accepts_lifelines() {
                continue;
            }
            let member = entry.id();
            let watched = match old.iter().position(|one| one.leads_to(entry)) {
                Some(index) => old.swap_remove(index),
                None => Watched {
                    member,
                    lifeline: None,
                    addr: None,
                    at: cx.now,
                    failures: 0,
                    blocked: 0,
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

    /// Retries immediately if the lifeline to `member` was waiting for a path.
    pub(crate) fn path_found(&mut self, member: &Id, cx: &mut Context<'_>) {
        for one in &mut self.watched {
            if one.member.index == member.index && one.waits > 0 {
                one.at = cx.now;
                one.waits = 0;
                cx.timers.set_earlier(Timer::Lifelines, cx.now);
            }
        }
    }

    /// Schedules a reconnect for a closed lifeline. Returns the remote member, or `None` if it is
    /// no longer a target.
    pub(crate) fn ended(
        &mut self,
        lifeline: LifelineId,
        end: Lifeline,
        cx: &mut Context<'_>,
    ) -> Option<Id> {
        let one = self.watched.iter_mut().find(|one| one.lifeline == Some(lifeline))?;
        cx.counters.lifelines_ended += 1;
        let has_lasted = cx.now.saturating_since(one.at) >= STABLE_LIFELINE_THRESHOLD;
        one.failures = if has_lasted { 0 } else { one.failures + 1 };
        let is_alive = cx.members.get(&one.member).is_some_and(Entry::is_alive);
        one.blocked = if end == Lifeline::NeverOpen && is_alive { one.blocked + 1 } else { 0 };
        let wait = MIN_RECONNECT_BACKOFF
            .saturating_mul(2_u32.saturating_pow(one.failures))
            .min(MAX_RECONNECT_BACKOFF);
        one.lifeline = None;
        one.at = cx.now + wait;
        cx.timers.set_earlier(Timer::Lifelines, one.at);
        Some(one.member)
    }
}

fn is_local(ip: IpAddr, cx: &Context<'_>) -> bool {
    ip.is_loopback() || cx.config.addresses.contains(&ip)
}
