//! Schedules the tests of members' addresses, and chooses what each round of a test probes.
//!
//! Gossip needs a path only when it has something to send, and any path will do. Clients call a
//! service at once, and from a new socket. So services have evidence of their own: the member's
//! `AddressTable`. A test probes the addresses that would be offered if they answered, until they
//! do or the rounds are over.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;

use super::candidates::{Socket, addresses};
use crate::context::{Context, Timer};
use crate::limit::{Rate, TokenBucket};
use crate::membership::Entry;
use crate::types::{Id, Index};
use crate::{Instant, Usage};

/// The rounds of one test. At 30 % packet loss, an address that works fails one test in 800.
const ROUNDS: u8 = 10;

/// First rounds are spread over this time for each member. So a newcomer tests, and is tested by,
/// 200 members a second.
const SPREAD_PER_MEMBER: Duration = Duration::from_millis(5);

/// A node retests about one member per probe period. In a small cluster, it waits as if there
/// were so many members.
const MIN_RETEST_PERIODS: usize = 10;

/// About how many retests one member may get from all nodes together in a probe period.
const MAX_RETESTS_OF_A_MEMBER: usize = 10;

/// A driver keeps up to 64 new sockets, each for up to a second. A probe that it had to drop would
/// count as a failure.
const NEW_SOCKET_RATE: Rate = Rate { per_second: 32, burst: 16 };

/// The tests that run or are scheduled, at most one for each member.
#[derive(Debug)]
pub(crate) struct AddressTests {
    tests: BTreeMap<Index, Test>,
    due: BTreeSet<(Instant, Index)>,
    /// The members whose last test has found no address that works.
    unreachable: BTreeSet<Index>,
    new_sockets: TokenBucket,
}

#[derive(Clone, Copy, Debug)]
struct Test {
    member: Id,
    /// The number of rounds that were sent.
    rounds: u8,
    /// When the first round was sent.
    started: Instant,
    due: Instant,
}

/// What a test that was due asks of the node.
#[derive(Debug)]
pub(crate) enum Step {
    Probe(Id, Vec<(SocketAddr, Socket)>),
    /// The test is over, and these addresses have failed it. Note that, and then call
    /// [`AddressTests::schedule_retest`].
    Conclude(Id, Vec<SocketAddr>),
}

impl AddressTests {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            tests: BTreeMap::new(),
            due: BTreeSet::new(),
            unreachable: BTreeSet::new(),
            new_sockets: TokenBucket::new(NEW_SOCKET_RATE, now),
        }
    }

    /// `places` is the size of the member table.
    pub(crate) fn usage(&self, places: usize) -> Usage {
        Usage::new("address_tests", self.tests.len(), places)
    }

    pub(crate) fn is_running(&self, member: &Id) -> bool {
        self.tests.get(&member.index).is_some_and(|test| test.member == *member && test.rounds > 0)
    }

    /// Starts a test after a random delay, because all nodes learn of a new service at once.
    pub(crate) fn start_soon(&mut self, member: Id, cx: &mut Context<'_>) {
        let members = u32::try_from(cx.members.up()).unwrap_or(u32::MAX);
        let delay = SPREAD_PER_MEMBER * cx.rng.random_range(0..=members);
        self.start_at(member, cx.now + delay, cx);
    }

    /// Starts a test at once, unless one is running.
    pub(crate) fn start_now(&mut self, member: Id, cx: &mut Context<'_>) {
        if !self.is_running(&member) {
            self.start_at(member, cx.now, cx);
        }
    }

    /// Schedules the next test of a member, if it needs one. The failure detector's probes test a
    /// member with one address, as long as that works.
    pub(crate) fn schedule_retest(&mut self, member: Id, cx: &mut Context<'_>) {
        let Some(entry) = cx.members.exactly(&member) else { return };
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
            // Exponential backoff: an address that has just failed is likely to return soon.
            self.start_at(member, cx.now + cx.now.saturating_since(lost).max(period), cx);
        } else if entry.has_services() && entry.has_several_addresses() {
            // The jitter spreads out the tests of members that this node has learned of together.
            let wait = wait / 100 * cx.rng.random_range(50..=100);
            self.start_at(member, cx.now + wait, cx);
        }
    }

    /// Returns the next step that is due.
    pub(crate) fn next_step(&mut self, cx: &mut Context<'_>) -> Option<Step> {
        loop {
            let mut test = self.take_due(cx)?;
            let Some(entry) = cx.members.exactly(&test.member).filter(|entry| entry.is_up()) else {
                self.end(test.member.index);
                continue;
            };
            if test.rounds == 0 {
                test.started = cx.now;
            }
            let open = open_addresses(entry, &test, cx);
            if open.is_empty() || test.rounds == ROUNDS {
                return Some(Step::Conclude(test.member, open));
            }
            let probes: Vec<_> =
                open.iter().map(|&addr| (addr, socket(entry, addr, test.rounds))).collect();
            let new_sockets = probes.iter().filter(|(_, socket)| *socket == Socket::New).count();
            test.due = cx.now + cx.config.detector.probe_timeout / 2;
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
        self.insert(Test { member, rounds: 0, started: due, due }, cx);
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

/// Returns the addresses from which a test still needs an answer.
fn open_addresses(entry: &Entry, test: &Test, cx: &Context<'_>) -> Vec<SocketAddr> {
    let table = entry.address_table();
    if test.rounds == 0 {
        let mut open = contenders(entry, |addr| table.works(addr), cx);
        // Named addresses get a head start, so that a new floating one is not offered meanwhile.
        open.retain(|&addr| entry.endpoints().contains(addr) || table.has_row(addr));
        return open;
    }
    let has_answered = |addr| table.has_answered_since(addr, test.started);
    let mut open = contenders(entry, has_answered, cx);
    // An address that had failed before gets only the first round.
    open.retain(|&addr| !has_answered(addr) && !table.has_failed(addr));
    open
}

/// Returns the candidates that would be offered if they answered, given those that work.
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

/// Returns the addresses at which a member could be offered, the best one first.
fn candidates(entry: &Entry, cx: &Context<'_>) -> Vec<SocketAddr> {
    let mut all = cx.local.candidates(&entry.endpoints());
    if !entry.has_services() {
        return all;
    }
    let named_port = all.first().map(SocketAddr::port);
    for found in entry.address_table().working().chain(addresses(entry, cx)) {
        // A NAT changes the source port if an old flow has it, but keeps publishing the named one.
        let published = named_port.map(|port| SocketAddr::new(found.ip(), port));
        let is_translated = !entry.endpoints().all().any(|named| named.ip() == found.ip());
        for addr in [Some(found), published.filter(|_| is_translated)].into_iter().flatten() {
            if !all.contains(&addr) {
                all.push(addr);
            }
        }
    }
    all
}

/// Returns the socket from which an address is probed, after so many rounds.
fn socket(entry: &Entry, addr: SocketAddr, rounds: u8) -> Socket {
    // A masquerading router forwards each flow that was opened from inside, but no new one.
    if !entry.endpoints().contains(addr) {
        return Socket::New;
    }
    if entry.path() == Some(addr) {
        return Socket::Main;
    }
    // After a container was replaced, the main socket's flow may still lead to the old one.
    if entry.address_table().has_failed(addr) || rounds % 2 == 1 {
        return Socket::New;
    }
    Socket::Main
}

fn times(period: Duration, count: usize) -> Duration {
    period.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX))
}
