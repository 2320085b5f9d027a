//! Schedules reachability tests for members' addresses and picks the addresses to probe in each
//! round.
//!
//! Gossip needs a path only when it has something to send, and any path will do. Clients, however,
//! connect to a service immediately and from a new socket, so service reachability is tracked
//! separately, in the member's `AddressTable`. A test probes the addresses that could be offered to
//! clients until they answer or the rounds run out.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rand::RngExt;

use super::candidates::{Socket, addresses};
use super::{spread, times};
use crate::context::{Context, Timer};
use crate::limit::{OncePer, Rate, TokenBucket};
use crate::membership::Entry;
use crate::types::{Id, Index};
use crate::{Instant, Usage};

/// The usual number of probe rounds per test. At 30 % packet loss, a working address fails one
/// test in 800.
const ROUNDS: u8 = 10;

/// The number of rounds if a failed probe is the only sign of trouble. Loss causes many such tests,
/// and of these one in 12,000 fails. They also outlast the queue of an overloaded member, which the
/// hint after a failed test would flood with the tests of all other nodes.
const PATIENT_ROUNDS: u8 = 14;

/// How much each up member adds to the maximum random delay before a test. With this value, a new
/// node tests about 200 members per second and is tested at the same rate.
const SPREAD_PER_MEMBER: Duration = Duration::from_millis(5);

/// The lower bound on a reachable member's retest interval, in probe periods and before jitter. In
/// larger clusters the interval grows, so that a node retests about one member per period.
const MIN_RETEST_PERIODS: usize = 10;

/// Roughly how many times per probe period the cluster as a whole may retest any one member.
const MAX_RETESTS_OF_A_MEMBER: usize = 10;

/// How many more members are tested when one becomes unreachable, or reachable again. The tests
/// multiply while more than one in 16 finds a change, and otherwise die out.
const FOLLOW_UPS: usize = 16;

/// While a member's reachability stays the same, it gets at most one follow-up test in this time.
/// Otherwise heavy packet loss would keep the tests multiplying.
const FOLLOW_UP_INTERVAL: Duration = Duration::from_secs(30);

/// How many recent follow-up tests are remembered. While that many are, no more start.
const MAX_FOLLOW_UPS: usize = 4_096;

/// Limits probes from new sockets. The driver keeps at most 64 such sockets, for up to a second
/// each, and any probe it had to drop would count as a failure.
const NEW_SOCKET_RATE: Rate = Rate { per_second: 32, burst: 16 };

/// Running and scheduled address tests, at most one per member.
#[derive(Debug)]
pub(crate) struct AddressTests {
    tests: BTreeMap<Index, Test>,
    due: BTreeSet<(Instant, Index)>,
    /// Members whose last test found no working address.
    unreachable: BTreeSet<Index>,
    new_sockets: TokenBucket,
    /// Members that have had a follow-up test recently, and have not changed since.
    followed_up: OncePer<Index>,
    /// When a member last became unreachable.
    last_unreachable: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Test {
    member: Id,
    /// The number of rounds sent so far.
    rounds: u8,
    max_rounds: u8,
    /// When the first round was sent.
    started: Instant,
    due: Instant,
}

/// The action that the node must take for a due test.
#[derive(Debug)]
pub(crate) enum Step {
    Probe(Id, Vec<(SocketAddr, Socket)>),
    /// The test has finished, and the listed addresses failed. The caller must record the failures,
    /// then call [`AddressTests::schedule_retest`].
    Conclude(Id, Vec<SocketAddr>),
}

impl AddressTests {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            tests: BTreeMap::new(),
            due: BTreeSet::new(),
            unreachable: BTreeSet::new(),
            new_sockets: TokenBucket::new(NEW_SOCKET_RATE, now),
            followed_up: OncePer::new(FOLLOW_UP_INTERVAL, MAX_FOLLOW_UPS),
            last_unreachable: None,
        }
    }

    /// The number of tests is bounded by `slots`, the size of the member table.
    pub(crate) fn usage(&self, slots: usize) -> [Usage; 2] {
        [
            Usage::new("address_tests", self.tests.len(), slots),
            self.followed_up.usage("followed_up"),
        ]
    }

    pub(crate) fn is_running(&self, member: &Id) -> bool {
        self.rounds(member) > 0
    }

    /// Returns how many rounds a member's current test has sent.
    pub(crate) fn rounds(&self, member: &Id) -> u32 {
        let test = self.tests.get(&member.index).filter(|test| test.member == *member);
        test.map_or(0, |test| test.rounds.into())
    }

    /// Records that a member has become unreachable. Returns whether it is the first for a while,
    /// as opposed to one that the [follow-up tests](Self::follow_up) have found.
    pub(crate) fn note_unreachable(&mut self, now: Instant) -> bool {
        let is_first = !self.has_recent_failure(now);
        self.last_unreachable = Some(now);
        is_first
    }

    fn has_recent_failure(&self, now: Instant) -> bool {
        self.last_unreachable.is_some_and(|last| now - last < FOLLOW_UP_INTERVAL)
    }

    /// Starts a test after a random delay. All nodes learn of a new service at once, and would
    /// otherwise test the member at the same time.
    pub(crate) fn start_soon(&mut self, member: Id, cx: &mut Context<'_>) {
        self.start_at(member, cx.now + spread(SPREAD_PER_MEMBER, cx), cx);
    }

    /// Starts a test immediately, unless one is already running.
    pub(crate) fn start_now(&mut self, member: Id, cx: &mut Context<'_>) {
        if !self.is_running(&member) {
            self.start_at(member, cx.now, cx);
        }
    }

    /// Like [`Self::start_now`], for a member that has answered a probe only through a relay.
    pub(crate) fn start_patiently(&mut self, member: Id, cx: &mut Context<'_>) {
        if self.is_running(&member) {
            return;
        }
        let max_rounds = if self.has_recent_failure(cx.now) { ROUNDS } else { PATIENT_ROUNDS };
        self.remove(member.index);
        self.insert(Test { max_rounds, ..Test::new(member, cx.now) }, cx);
    }

    /// Tests a few more members after one has become unreachable, or reachable again, because a
    /// link between zones breaks and heals for many members at once. Those with the nearest
    /// addresses come first, as they are the most likely to be behind the same link.
    ///
    /// Without this, the last caller in `zones-lose-each-other` needs 226 s to withdraw the far
    /// zone's instances.
    pub(crate) fn follow_up(&mut self, changed: &Id, cx: &mut Context<'_>) {
        self.followed_up.forget(&changed.index);
        let Some(changed) = cx.members.get(changed) else { return };
        let is_lost = changed.is_unreachable();
        let origin = address_bits(changed);
        let mut others = Vec::new();
        for other in cx.members.iter().filter(|other| other.is_up() && other.has_services()) {
            let is_tested = self.followed_up.is_recent(&other.id().index, cx.now);
            if other.is_unreachable() != is_lost && !is_tested {
                others.push((address_bits(other) ^ origin, other.id()));
            }
        }
        others.sort_by_key(|&(distance, _)| distance);
        others.truncate(FOLLOW_UPS);
        others.retain(|(_, other)| self.followed_up.allow(other.index, cx.now));
        for (_, other) in others {
            self.start_soon(other, cx);
        }
    }

    /// Schedules a member's next test, if it needs one. A member with a single working address
    /// doesn't, because the failure detector already probes that address.
    pub(crate) fn schedule_retest(&mut self, member: Id, cx: &mut Context<'_>) {
        let Some(entry) = cx.members.get(&member) else { return };
        let period = cx.config.detector.probe_period;
        let least_periods = cx.members.up() / MAX_RETESTS_OF_A_MEMBER;
        if entry.is_unreachable() {
            self.unreachable.insert(member.index);
            let wait = times(period, self.unreachable.len().max(least_periods));
            return self.start_at(member, cx.now + wait, cx);
        }
        self.unreachable.remove(&member.index);
        let wait = times(period, self.tests.len().max(least_periods).max(MIN_RETEST_PERIODS));
        if let Some(lost) = entry.address_table().last_loss()
            && cx.now.saturating_since(lost) < wait
        {
            // An address that has just failed is likely to recover soon, so retest early. The delay
            // equals the time since the failure, so it doubles with each retest.
            self.start_at(member, cx.now + cx.now.saturating_since(lost).max(period), cx);
        } else if entry.has_services() && entry.has_several_addresses() {
            // Add jitter so that members discovered together aren't retested together.
            let wait = wait / 100 * cx.rng.random_range(50..=100);
            self.start_at(member, cx.now + wait, cx);
        }
    }

    /// Returns the next step that is due. `probe_timeout` gives a member's probe timeout, which is
    /// longer on a slow link.
    pub(crate) fn next_step(
        &mut self,
        probe_timeout: impl Fn(&Id) -> Duration,
        cx: &mut Context<'_>,
    ) -> Option<Step> {
        loop {
            let mut test = self.take_due(cx)?;
            let Some(entry) = cx.members.get(&test.member).filter(|entry| entry.is_up()) else {
                self.end(test.member.index);
                continue;
            };
            if test.rounds == 0 {
                test.started = cx.now;
            }
            let open = remaining_addresses(entry, &test, cx);
            if open.is_empty() || test.rounds == test.max_rounds {
                return Some(Step::Conclude(test.member, open));
            }
            let probes: Vec<_> =
                open.iter().map(|&addr| (addr, socket(entry, addr, test.rounds))).collect();
            let new_sockets = probes.iter().filter(|(_, socket)| *socket == Socket::New).count();
            test.due = cx.now + probe_timeout(&test.member) / 2;
            if !self.new_sockets.allow_many(new_sockets as u64, cx.now) {
                self.insert(test, cx);
                continue;
            }
            test.rounds += 1;
            self.insert(test, cx);
            return Some(Step::Probe(test.member, probes));
        }
    }

    pub(crate) fn end(&mut self, index: Index) {
        self.remove(index);
        self.unreachable.remove(&index);
    }

    fn start_at(&mut self, member: Id, due: Instant, cx: &mut Context<'_>) {
        self.remove(member.index);
        self.insert(Test::new(member, due), cx);
    }

    fn take_due(&mut self, cx: &mut Context<'_>) -> Option<Test> {
        let &(due, index) = self.due.first()?;
        if due > cx.now {
            cx.timers.set(Timer::AddressTests, due);
            return None;
        }
        self.remove(index)
    }

    fn remove(&mut self, index: Index) -> Option<Test> {
        let test = self.tests.remove(&index)?;
        self.due.remove(&(test.due, index));
        Some(test)
    }

    fn insert(&mut self, test: Test, cx: &mut Context<'_>) {
        self.tests.insert(test.member.index, test);
        self.due.insert((test.due, test.member.index));
        cx.timers.set_earlier(Timer::AddressTests, test.due);
    }
}

impl Test {
    const fn new(member: Id, due: Instant) -> Self {
        Self { member, rounds: 0, max_rounds: ROUNDS, started: due, due }
    }
}

/// Returns the addresses that the test still has to probe.
fn remaining_addresses(entry: &Entry, test: &Test, cx: &Context<'_>) -> Vec<SocketAddr> {
    let table = entry.address_table();
    if test.rounds == 0 {
        return contenders(entry, |addr| table.works(addr), cx);
    }
    let has_answered = |addr| table.has_answered_since(addr, test.started);
    let mut open = contenders(entry, has_answered, cx);
    // Addresses already known to fail are probed only in the first round.
    open.retain(|&addr| !has_answered(addr) && !table.has_failed(addr));
    open
}

/// Returns the candidate addresses that are worth probing. An address is left out if it is
/// superseded by a better address for which `works` returns `true`.
fn contenders(
    entry: &Entry,
    works: impl Fn(SocketAddr) -> bool,
    cx: &Context<'_>,
) -> Vec<SocketAddr> {
    let mut contenders: Vec<SocketAddr> = Vec::new();
    for addr in candidates(entry, cx) {
        let is_named = entry.endpoints().contains(addr);
        let mut better = contenders.iter().filter(|&&better| works(better));
        if !better.any(|better| !is_named || better.is_ipv4() == addr.is_ipv4()) {
            contenders.push(addr);
        }
    }
    contenders
}

/// Returns the addresses that could be offered to clients for a member, best first.
fn candidates(entry: &Entry, cx: &Context<'_>) -> Vec<SocketAddr> {
    let mut all = cx.local.candidates(&entry.endpoints());
    if !entry.has_services() {
        return all;
    }
    let advertised_port = all.first().map(SocketAddr::port);
    for found in entry.address_table().working().chain(addresses(entry, cx)) {
        // Also try the advertised port on the observed IP. A NAT remaps the source port if an old
        // flow still uses it, but keeps forwarding the advertised port.
        let published = advertised_port.map(|port| SocketAddr::new(found.ip(), port));
        let is_translated =
            !entry.endpoints().all().any(|advertised| advertised.ip() == found.ip());
        for addr in [Some(found), published.filter(|_| is_translated)].into_iter().flatten() {
            if !all.contains(&addr) {
                all.push(addr);
            }
        }
    }
    all
}

/// Picks the socket for probing `addr`, given the number of rounds already sent.
fn socket(entry: &Entry, addr: SocketAddr, rounds: u8) -> Socket {
    // Probe unadvertised addresses from a new socket, as a client would. The member's NAT may let
    // the main socket through only because the member has already sent datagrams to it.
    if !entry.endpoints().contains(addr) {
        return Socket::New;
    }
    // Retry from a new socket: after a container is replaced, the main socket's flow may still be
    // routed to the old container. One round is enough, because a failed address is retested from
    // a new socket too. More would use up `NEW_SOCKET_RATE` when a whole zone is tested.
    if rounds == 1 || entry.address_table().has_failed(addr) {
        return Socket::New;
    }
    Socket::Main
}

/// Returns a member's first address as a number. The XOR of two such numbers is the smaller, the
/// longer their common prefix is.
fn address_bits(entry: &Entry) -> u128 {
    match entry.endpoints().all().next().map(|addr| addr.ip()) {
        Some(IpAddr::V4(ip)) => ip.to_bits().into(),
        Some(IpAddr::V6(ip)) => ip.to_bits(),
        None => 0,
    }
}
