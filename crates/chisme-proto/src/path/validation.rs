//! Path validation: finds the address at which a member answers this node.
//!
//! Each probe is an Echo with a token of its own, so an answer proves the address to which the probe went, wherever
//! the answer comes from (RFC 9000, section 8.2). An address that has not answered gets only such probes and
//! the small datagrams of the failure detector, within one rate limit. So no member can make the others flood a victim.
//!
//! There are five occasions to probe. `address_tests` tests a member ([`test`](Paths::test)).
//! The path is unknown ([`search`](Paths::search)), or a probe got no answer there
//! ([`probe_other_addresses`](Paths::probe_other_addresses)). Datagrams come from another address ([`check_source`](Paths::check_source)).
//! Or an address may work again that the member names before its path ([`try_better`](Paths::try_better)).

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

/// The limit of probes that wait for an answer, and how long each waits.
const MAX_PROBES: usize = 1_024;
const PATH_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The limit of searches for the path of a member, and of datagrams that wait for each path.
const MAX_SEARCHES: usize = 256;
const MAX_HELD_DATAGRAMS: usize = 2;

/// The probes to one host at addresses that have not answered yet, and to all of them. A faulty member may invent thousands
/// of members at the address of a victim.
const UNVALIDATED_RATE_PER_HOST: Rate = Rate { per_second: 50, burst: 500 };
const UNVALIDATED_RATE: Rate = Rate { per_second: 2_000, burst: 4_000 };

/// The shortest time between two rounds of probes to a member without a path. Each round needs a caller.
const SEARCH_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How long a datagram waits for the path of its member.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the path may be silent before this node asks at another source address.
const PATH_SILENCE_THRESHOLD: Duration = Duration::from_millis(100);

/// How often a member is asked because its datagrams come from another address than its path.
const SOURCE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How often a member is asked at an address that it names before its present path. NATs remember an idle flow for two minutes
/// or three, and a flow to a place where the member is no more must end.
const BETTER_PATH_INTERVAL: Duration = Duration::from_secs(200);

/// The probes to members, and what waits for their answers.
#[derive(Debug)]
pub(crate) struct Paths {
    /// The oldest probe first.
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
    /// Whether an answer leaves the path as it is, mostly because a better address has answered.
    is_outranked: bool,
}

/// An address at which a member has answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProvedAddress {
    pub(crate) member: Id,
    pub(crate) addr: SocketAddr,
    pub(crate) socket: Socket,
    /// Whether gossip goes there from now on.
    pub(crate) is_path: bool,
}

/// The search for the path of a member.
#[derive(Debug)]
struct Search {
    session: Session,
    probed_at: Instant,
    /// Sealed datagrams, the oldest first.
    datagrams: Vec<Vec<u8>>,
}

/// The addresses at which a search begins.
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

    /// Returns whether one more datagram may go to an address at which its receiver has not answered.
    pub(crate) fn allow_unvalidated(&mut self, addr: SocketAddr, now: Instant) -> bool {
        self.unvalidated.allow(SocketAddr::new(addr.ip(), 0), now)
    }

    /// Keeps a datagram until the path of the member is known, and searches the path.
    pub(crate) fn hold(&mut self, to: &Id, datagram: Vec<u8>, cx: &mut Context<'_>) {
        self.search(to, cx);
        let Some(search) = self.searches.get_mut(&to.index) else { return };
        if search.datagrams.len() >= MAX_HELD_DATAGRAMS {
            search.datagrams.remove(0);
        }
        search.datagrams.push(datagram);
    }

    /// Asks a member without a path at the first address that it names. If that has not answered when this is called again,
    /// asks at all its addresses.
    pub(crate) fn search(&mut self, to: &Id, cx: &mut Context<'_>) {
        self.search_at(to, Candidates::First, cx);
    }

    fn search_at(&mut self, to: &Id, mut candidates: Candidates, cx: &mut Context<'_>) {
        let now = cx.now;
        let Some(entry) = cx.members.at(to.index) else { return };
        let mut datagrams = Vec::new();
        if let Some(known) = self.searches.remove(&to.index) {
            let age = now.saturating_since(known.probed_at);
            if known.session == to.session && age < SEARCH_RETRY_INTERVAL {
                self.searches.insert(to.index, known);
                return;
            }
            if known.session == to.session && age < SEARCH_TIMEOUT {
                datagrams = known.datagrams;
                candidates = Candidates::All;
            }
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
            // It nearly always answers there.
            addrs.truncate(1);
        }
        self.send_echos(to, addrs, cx);
    }

    /// The path of a member is known. Returns the datagrams that have waited for it.
    pub(crate) fn take_held(&mut self, member: &Id, now: Instant) -> Vec<Vec<u8>> {
        let Some(search) = self.searches.remove(&member.index) else { return Vec::new() };
        if search.session != member.session
            || now.saturating_since(search.probed_at) >= SEARCH_TIMEOUT
        {
            return Vec::new();
        }
        search.datagrams
    }

    /// Asks a member that does not answer on its path at all its addresses. Does nothing if it has no other.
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

    /// Sends one round of an address test. An answer may improve the path, but not worsen it.
    pub(crate) fn test(
        &mut self,
        to: &Id,
        probes: Vec<(SocketAddr, Socket)>,
        cx: &mut Context<'_>,
    ) {
        let Some(entry) = cx.members.at(to.index) else { return };
        let named = entry.endpoints();
        for (addr, socket) in probes {
            let is_worse = entry.path().is_some_and(|path| named.rank(addr) > named.rank(path));
            if let Some(probe) = self.send_echo(to, addr, socket, cx) {
                probe.is_outranked = is_worse || socket == Socket::New;
            }
        }
    }

    /// A datagram of a member came from another address than its path. The path may be broken, or somebody may have
    /// redirected the datagram. So this node first asks on the path. If the path is silent when the next such datagram
    /// comes, it asks at both.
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

    /// Returns how long the last probe to a member at an address has waited for its answer.
    fn age_of_probe(&self, member: &Id, addr: SocketAddr, now: Instant) -> Option<Duration> {
        let mut probes = self.probes.iter().rev();
        let probe = probes.find(|probe| {
            probe.member == member.index && probe.addr == addr && !probe.is_outranked
        })?;
        Some(now.saturating_since(probe.at))
    }

    /// Asks a member at the addresses that it names before its path, from time to time. They may work again.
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

    /// Asks a member on its path, or where it may be. So it hears that it has left in the view of this node.
    pub(crate) fn probe_path(&mut self, to: &Id, cx: &mut Context<'_>) {
        let Some(entry) = cx.members.at(to.index) else { return };
        let mut addrs = addresses(entry, cx);
        if entry.path().is_some() {
            // It answers there, or where its last datagram came from.
            let seen = entry.seen().map(|(addr, _)| addr);
            addrs.retain(|addr| Some(*addr) == entry.path() || Some(*addr) == seen);
        }
        self.send_echos(to, addrs, cx);
    }

    /// Asks a member at these addresses.
    fn send_echos(&mut self, to: &Id, addrs: Vec<SocketAddr>, cx: &mut Context<'_>) {
        for addr in addrs {
            self.send_echo(to, addr, Socket::Main, cx);
        }
    }

    /// Returns the probe, unless a limit forbids it.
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
        let echo = Echo { token, to: Some(addr), to_exceed: entry.status.incarnation_to_exceed() };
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

    /// A process has answered an Echo. Returns the member and the address that are proved by it.
    pub(crate) fn handle_echo_reply(
        &mut self,
        peer: &Peer,
        token: Token,
        cx: &Context<'_>,
    ) -> Option<ProvedAddress> {
        let mut probes = self.probes.iter();
        let place =
            probes.position(|probe| probe.token == token && probe.session == peer.session)?;
        let PathProbe { member, addr, socket, is_outranked, .. } = self.probes.remove(place)?;
        // Another process may have the name by now.
        let entry = cx.members.in_session(peer.hash, peer.session)?;
        if entry.id().index != member {
            return None;
        }
        let rank = entry.endpoints().rank(addr);
        for other in &mut self.probes {
            // A later answer from the same address may refute a suspicion.
            if !is_outranked && other.member == member && other.addr != addr {
                other.is_outranked |= entry.endpoints().rank(other.addr) >= rank;
            }
        }
        Some(ProvedAddress { member: entry.id(), addr, socket, is_path: !is_outranked })
    }
}
