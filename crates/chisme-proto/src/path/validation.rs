//! Path validation: finds the address at which a member answers this node.
//!
//! Each probe is an Echo with a unique token, so a reply validates the probed address regardless of
//! the reply's source (RFC 9000, section 8.2). An unvalidated address receives only these probes
//! and the failure detector's small datagrams, under a shared rate limit. This prevents a member
//! from using the cluster to flood a victim.
//!
//! Probes are sent when:
//!
//! - `reachability` tests a member ([`test`](Paths::test));
//! - the path is unknown ([`search`](Paths::search));
//! - the path stops answering ([`probe_other_addresses`](Paths::probe_other_addresses));
//! - datagrams arrive from a different address ([`check_source`](Paths::check_source));
//! - a preferred address may have recovered ([`try_better`](Paths::try_better)).

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;

use super::candidates::{Socket, addresses};
use crate::context::{Action, Carrier, Context};
use crate::limit::{OncePer, Rate, RateLimiter};
use crate::membership::Peer;
use crate::types::{Id, Index};
use crate::wire::{Body, Echo, Token};
use crate::{Instant, Session, Usage};

/// The maximum number of outstanding probes.
const MAX_PROBES: usize = 1_024;
const PATH_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of concurrent path searches.
const MAX_SEARCHES: usize = 256;
const MAX_HELD_DATAGRAMS: usize = 2;

/// `UNVALIDATED_RATE_PER_HOST` and `UNVALIDATED_RATE` limit the datagrams sent to unvalidated
/// addresses, per host and in total. A faulty member could otherwise flood a victim by inventing
/// thousands of members at the victim's address.
const UNVALIDATED_RATE_PER_HOST: Rate = Rate { per_second: 50, burst: 500 };
const UNVALIDATED_RATE: Rate = Rate { per_second: 2_000, burst: 4_000 };

/// The minimum interval between probe rounds of a path search. Retries happen on demand, not on a
/// timer.
const SEARCH_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How long datagrams stay queued while waiting for a path.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a probe on a member's current path may go unanswered before this node also probes the
/// address that the member is now sending from.
const PATH_SILENCE_THRESHOLD: Duration = Duration::from_millis(100);

/// The minimum interval between probes triggered by a member sending from an address other than its
/// path.
const SOURCE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How often to retry addresses that rank above the current path. NATs keep an idle flow for two to
/// three minutes, so probing more often would keep a stale mapping alive.
const BETTER_PATH_INTERVAL: Duration = Duration::from_secs(200);

/// Outstanding path probes, and the datagrams queued until a path is found.
#[derive(Debug)]
pub(crate) struct Paths {
    /// Outstanding probes, oldest first.
    probes: VecDeque<PathProbe>,
    searches: BTreeMap<Index, Search>,
    checked_source: OncePer<Index>,
    tried_better: OncePer<Index>,
    unvalidated: RateLimiter,
}

/// A probe to one address.
#[derive(Debug)]
struct PathProbe {
    token: Token,
    member: Index,
    session: Session,
    addr: SocketAddr,
    socket: Socket,
    at: Instant,
    /// Whether a reply to this probe must leave the path unchanged. This is usually set because a
    /// better address has already answered.
    is_outranked: bool,
}

/// An address at which a member has answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProvedAddress {
    pub(crate) member: Id,
    pub(crate) addr: SocketAddr,
    pub(crate) socket: Socket,
    /// Whether this address becomes the member's path for gossip.
    pub(crate) is_path: bool,
    pub(crate) round_trip: Duration,
}

/// An ongoing search for a path to a member.
#[derive(Debug)]
struct Search {
    session: Session,
    probed_at: Instant,
    /// Sealed datagrams waiting for the path, oldest first.
    datagrams: Vec<Vec<u8>>,
}

/// Which candidate addresses a search round probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Candidates {
    First,
    All,
}

impl Paths {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            probes: VecDeque::new(),
            searches: BTreeMap::new(),
            checked_source: OncePer::new(SOURCE_CHECK_INTERVAL, MAX_PROBES),
            tried_better: OncePer::new(BETTER_PATH_INTERVAL, MAX_PROBES),
            unvalidated: RateLimiter::new(
                UNVALIDATED_RATE_PER_HOST,
                MAX_PROBES,
                UNVALIDATED_RATE,
                now,
            ),
        }
    }

    pub(crate) fn usage(&self) -> [Usage; 5] {
        [
            Usage::new("paths_asked", self.probes.len(), MAX_PROBES),
            Usage::new("paths_searched", self.searches.len(), MAX_SEARCHES),
            self.checked_source.usage("sources_checked"),
            self.tried_better.usage("better_paths_tried"),
            self.unvalidated.usage("hosts_asked"),
        ]
    }

    /// Returns whether the rate limit allows another datagram to an unvalidated address.
    pub(crate) fn allow_unvalidated(&mut self, addr: SocketAddr, now: Instant) -> bool {
        self.unvalidated.allow(SocketAddr::new(addr.ip(), 0), now)
    }

    /// Starts a path search, and queues a datagram to be sent once the path is found.
    pub(crate) fn hold(&mut self, to: &Id, datagram: Vec<u8>, cx: &mut Context<'_>) {
        self.search(to, cx);
        let Some(search) = self.searches.get_mut(&to.index) else { return };
        if search.datagrams.len() >= MAX_HELD_DATAGRAMS {
            search.datagrams.remove(0);
        }
        search.datagrams.push(datagram);
    }

    /// Searches for a path to a member. The first call probes only its preferred address, and
    /// retries probe all of its addresses.
    pub(crate) fn search(&mut self, to: &Id, cx: &mut Context<'_>) {
        self.search_at(to, Candidates::First, cx);
    }

    fn search_at(&mut self, to: &Id, mut candidates: Candidates, cx: &mut Context<'_>) {
        let now = cx.now;
        let Some(entry) = cx.members.at(to.index) else { return };
        let mut datagrams = Vec::new();
        if let Some(known) = self.searches.remove(&to.index)
            && known.session == to.session
        {
            let age = now.saturating_since(known.probed_at);
            if age < SEARCH_RETRY_INTERVAL {
                self.searches.insert(to.index, known);
                return;
            }
            if age < SEARCH_TIMEOUT {
                datagrams = known.datagrams;
            }
            // However long ago the last round was, its addresses have not answered.
            candidates = Candidates::All;
        }
        if self.searches.len() >= MAX_SEARCHES {
            self.searches
                .retain(|_, search| now.saturating_since(search.probed_at) < SEARCH_TIMEOUT);
        }
        if self.searches.len() >= MAX_SEARCHES {
            return;
        }
        let search = Search { session: to.session, probed_at: now, datagrams };
        self.searches.insert(to.index, search);
        let mut addrs = addresses(entry, cx);
        if candidates == Candidates::First {
            // The preferred address almost always works, so try it alone first.
            addrs.truncate(1);
        }
        self.send_echos(to, addrs, cx);
    }

    /// Ends a successful path search and returns its queued datagrams, unless they are stale.
    pub(crate) fn take_held(&mut self, member: &Id, now: Instant) -> Vec<Vec<u8>> {
        let Some(search) = self.searches.remove(&member.index) else { return Vec::new() };
        if search.session != member.session
            || now.saturating_since(search.probed_at) >= SEARCH_TIMEOUT
        {
            return Vec::new();
        }
        search.datagrams
    }

    /// Probes all addresses of a member that has stopped answering on its path. Does nothing if the
    /// path is its only address.
    pub(crate) fn probe_other_addresses(&mut self, to: &Id, cx: &mut Context<'_>) {
        let Some(entry) = cx.members.at(to.index) else { return };
        if entry.path().is_none() {
            return self.search_at(to, Candidates::All, cx);
        }
        let all = addresses(entry, cx);
        if all.iter().any(|addr| Some(*addr) != entry.path()) {
            self.send_echos(to, all, cx);
        }
    }

    /// Sends one round of address test probes. A reply can switch the path to a better address, but
    /// never to a worse one.
    pub(crate) fn test(
        &mut self,
        to: &Id,
        probes: Vec<(SocketAddr, Socket)>,
        cx: &mut Context<'_>,
    ) {
        let Some(entry) = cx.members.at(to.index) else { return };
        let advertised = entry.endpoints();
        for (addr, socket) in probes {
            let is_worse =
                entry.path().is_some_and(|path| advertised.rank(addr) > advertised.rank(path));
            if let Some(probe) = self.send_echo(to, addr, socket, cx) {
                probe.is_outranked = is_worse || socket == Socket::New;
            }
        }
    }

    /// Handles a datagram that a member sent from an address other than its path.
    ///
    /// Either the path is broken or the source is spoofed, so the path is probed first. If that
    /// probe is still unanswered when the next such datagram arrives, both addresses are probed.
    pub(crate) fn check_source(
        &mut self,
        member: &Id,
        path: SocketAddr,
        from: SocketAddr,
        cx: &mut Context<'_>,
    ) {
        if let Some(age) = self.age_of_probe(member, from, cx.now)
            && age < SEARCH_TIMEOUT
        {
            return;
        }
        match self.age_of_probe(member, path, cx.now) {
            Some(age) if age < PATH_SILENCE_THRESHOLD => {}
            Some(age) if age < SEARCH_TIMEOUT => self.send_echos(member, vec![path, from], cx),
            _ => {
                if self.checked_source.allow(member.index, cx.now) {
                    self.send_echos(member, vec![path], cx);
                }
            }
        }
    }

    /// Returns the age of the latest unanswered probe to `member` at `addr`.
    fn age_of_probe(&self, member: &Id, addr: SocketAddr, now: Instant) -> Option<Duration> {
        for probe in self.probes.iter().rev() {
            if probe.member == member.index && probe.addr == addr && !probe.is_outranked {
                return Some(now.saturating_since(probe.at));
            }
        }
        None
    }

    /// Occasionally probes the addresses that rank above a member's current path, in case they have
    /// recovered.
    pub(crate) fn try_better(&mut self, to: &Id, cx: &mut Context<'_>) {
        let Some(entry) = cx.members.at(to.index) else { return };
        let Some(path) = entry.path() else { return };
        let rank = entry.endpoints().rank(path);
        if rank == 0 || !self.tried_better.allow(to.index, cx.now) {
            return;
        }
        let mut better = addresses(entry, cx);
        better.retain(|addr| entry.endpoints().rank(*addr) < rank);
        self.send_echos(to, better, cx);
    }

    /// Probes a member on its path and at its latest source address, or at all candidate addresses
    /// if it has no path. If the member is still running, it learns from the probe that this node
    /// has marked it as having left.
    pub(crate) fn probe_path(&mut self, to: &Id, cx: &mut Context<'_>) {
        let Some(entry) = cx.members.at(to.index) else { return };
        let mut addrs = addresses(entry, cx);
        if entry.path().is_some() {
            // Probe only the known path and the source of the member's latest datagram.
            let seen = entry.seen().map(|(addr, _)| addr);
            addrs.retain(|addr| Some(*addr) == entry.path() || Some(*addr) == seen);
        }
        self.send_echos(to, addrs, cx);
    }

    fn send_echos(&mut self, to: &Id, addrs: Vec<SocketAddr>, cx: &mut Context<'_>) {
        for addr in addrs {
            self.send_echo(to, addr, Socket::Main, cx);
        }
    }

    /// Sends an Echo and returns its probe entry, or `None` if the address is disallowed or rate
    /// limited.
    fn send_echo(
        &mut self,
        to: &Id,
        addr: SocketAddr,
        socket: Socket,
        cx: &mut Context<'_>,
    ) -> Option<&mut PathProbe> {
        let entry = cx.members.at(to.index)?;
        while let Some(oldest) = self.probes.front()
            && cx.now.saturating_since(oldest.at) >= PATH_PROBE_TIMEOUT
        {
            self.probes.pop_front();
        }
        if !cx.allows(addr) {
            return None;
        }
        if entry.path() != Some(addr) && !self.allow_unvalidated(addr, cx.now) {
            return None;
        }
        if self.probes.len() >= MAX_PROBES {
            self.probes.pop_front();
        }
        let token = Token(cx.rng.random());
        let echo = Echo { token, to: Some(addr), receiver: entry.status.into() };
        let by = match socket {
            Socket::Main => Carrier::Datagram,
            Socket::New => Carrier::NewSocket,
        };
        cx.act(Action::Send { to: addr, session: to.session, body: Body::Echo(echo), by });
        self.probes.push_back(PathProbe {
            token,
            member: to.index,
            session: to.session,
            addr,
            socket,
            at: cx.now,
            is_outranked: false,
        });
        self.probes.back_mut()
    }

    /// Matches an EchoReply to its probe and returns the address that it validates.
    pub(crate) fn handle_echo_reply(
        &mut self,
        peer: &Peer,
        token: Token,
        cx: &Context<'_>,
    ) -> Option<ProvedAddress> {
        let mut probes = self.probes.iter();
        let index =
            probes.position(|probe| probe.token == token && probe.session == peer.session)?;
        let PathProbe { member, addr, socket, is_outranked, at, .. } = self.probes.remove(index)?;
        // Ignore the reply if another process has since taken over the name.
        let entry = cx.members.in_session(peer.hash, peer.session)?;
        if entry.id().index != member {
            return None;
        }
        let rank = entry.endpoints().rank(addr);
        for other in &mut self.probes {
            // Don't let a late reply from an equally or less preferred address replace this path.
            // Probes to the same address are exempt, since their replies may refute a suspicion.
            if !is_outranked && other.member == member && other.addr != addr {
                other.is_outranked |= entry.endpoints().rank(other.addr) >= rank;
            }
        }
        Some(ProvedAddress {
            member: entry.id(),
            addr,
            socket,
            is_path: !is_outranked,
            round_trip: cx.now - at,
        })
    }
}
