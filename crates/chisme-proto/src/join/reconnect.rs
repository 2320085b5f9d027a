//! Redials missing members, which heals partitions.
//!
//! A redial is one small datagram. If a node answers, the handshake follows, the verifier probes
//! the member, and the member refutes its down status. This merges the two sides of a partition.
//!
//! Two timers spend a fixed budget, however many members are missing. Random redials of members
//! that have just gone missing make the usual case fast, and a sweep bounds the worst case.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

use crate::context::{Action, Carrier, Context, Timer};
use crate::membership::{Entry, Peer, RESTART_WINDOW, StatusChange};
use crate::types::Id;
use crate::wire::{Body, Introduction, Nonce, Redial};
use crate::{Endpoints, Instant, MemberState, NodeState, RESTART_GRACE, Session, Usage};

/// The interval between random redials, and the shortest interval of the sweep. The sweep then adds
/// at most 40 % to a node's idle traffic.
const REDIAL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a down member gets random redials. This covers a partition of a minute.
const RECENT_FAILURE: Duration = Duration::from_secs(70);

/// The expected number of nodes in the cluster that send a random redial in each interval.
const REDIALS_PER_CLUSTER: u32 = 3;

/// The most members that may be restarting to redial along with a random one.
const MAX_RESTART_REDIALS: usize = 8;

/// The shortest duration of a sweep.
const MIN_SWEEP_TIME: Duration = Duration::from_secs(10);

/// The number of members in every sweep: those that went missing last. Such a sweep leaves time to
/// merge within 60 s.
const LATEST_PER_SWEEP: usize = 52;

/// The number of further members in a sweep, taken in turn. The whole sweep ends within the 90 s
/// for which a restarted node waits for its former peers.
const OLDER_PER_SWEEP: usize = 30;

/// The least number of alternative addresses in a sweep. Half are those of the latest members.
const MIN_ALTERNATIVES: usize = 4;

/// How much larger the sweep's budget is for a node that reaches no member. Such a node sends no
/// probes, and has no peer to share the work with.
const BUDGET_FACTOR_ALONE: u32 = 5;

/// The number of redials whose answers are still accepted.
const MAX_PENDING: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Reconnect {
    /// The rest of the current sweep.
    sweep: VecDeque<Target>,
    sweep_len: u32,
    /// The budget factor that the sweep was planned for.
    sweep_budget: u32,
    /// How many of the older members have had their turn.
    older_swept: usize,
    /// The latest redials, oldest first.
    pending: VecDeque<(Nonce, SocketAddr)>,
}

/// One way to reach a missing member.
#[derive(Clone, Copy, Debug)]
struct Target {
    member: Id,
    addr: SocketAddr,
    by: Carrier,
}

impl Reconnect {
    pub(crate) fn usage(&self) -> Usage {
        Usage::new("redials", self.pending.len(), MAX_PENDING)
    }

    /// Redials a random member that has just gone missing, with a probability that falls as the
    /// cluster grows.
    pub(crate) fn redial_recent(&mut self, cx: &mut Context<'_>) {
        let recent: Vec<&Entry> = cx.members.gone().filter(|one| is_recent(one, cx.now)).collect();
        // With nothing to dial, leave the timer unset until `on_change` restarts it.
        let Some(member) = recent.choose(cx.rng) else { return };
        schedule_random_redial(cx);
        let nodes = u32::try_from(cx.members.up() + 1).unwrap_or(u32::MAX);
        if cx.rng.random_range(0..nodes) >= REDIALS_PER_CLUSTER {
            return;
        }
        self.redial_restarting(&recent, member.id(), cx);
        let targets = targets_of(member, cx);
        let Some((usual, alternatives)) = targets.split_first() else { return };
        self.redial(usual.addr, usual.by, cx);
        if let Some(alternative) = alternatives.choose(cx.rng) {
            self.redial(alternative.addr, alternative.by, cx);
        }
    }

    /// Redials the `recent` members whose services are offered only until [`RESTART_GRACE`] ends,
    /// other than `chosen`. Without this, a restarted seed competes with the dead for the random
    /// redials, and its services vanish for up to 10 s (`restarted_agent_is_found_among_the_dead`).
    fn redial_restarting(&mut self, recent: &[&Entry], chosen: Id, cx: &mut Context<'_>) {
        let mut restarting = recent.to_vec();
        restarting.retain(|one| one.id() != chosen && is_expected_back(one, cx.now));
        restarting.shuffle(cx.rng);
        for member in restarting.into_iter().take(MAX_RESTART_REDIALS) {
            if let Some(usual) = targets_of(member, cx).first() {
                self.redial(usual.addr, usual.by, cx);
            }
        }
    }

    /// Redials the next member of the sweep. With random redials alone, the partition in the
    /// `heal-among-the-dead` scenario takes up to 1,109 s to heal.
    ///
    /// `vacant_seeds` returns the seed addresses at which a member has left and no member is up.
    pub(crate) fn sweep(
        &mut self,
        vacant_seeds: impl Fn(&Context<'_>) -> BTreeSet<SocketAddr>,
        cx: &mut Context<'_>,
    ) {
        self.sweep.retain(|target| cx.members.get(&target.member).is_some_and(|one| !one.is_up()));
        if self.sweep.is_empty() || self.sweep_budget != budget_factor(cx) {
            self.plan_sweep(&vacant_seeds(cx), cx);
        }
        let Some(next) = self.sweep.pop_front() else { return };
        self.redial(next.addr, next.by, cx);
        let interval = (MIN_SWEEP_TIME / self.sweep_len).max(REDIAL_INTERVAL / self.sweep_budget);
        cx.timers.set(Timer::ReconnectSweep, cx.now + interval);
    }

    /// Plans to redial the latest missing members, some older ones, and as many alternative
    /// addresses as leave the sweep short.
    fn plan_sweep(&mut self, vacant_seeds: &BTreeSet<SocketAddr>, cx: &mut Context<'_>) {
        self.sweep.clear();
        self.sweep_budget = budget_factor(cx);
        let latest = LATEST_PER_SWEEP * self.sweep_budget as usize;
        let mut members = own_share(vacant_seeds, cx);
        members.sort_by_key(|entry| (entry.status.is_forgotten, Reverse(entry.since)));
        if members.len() > latest + OLDER_PER_SWEEP {
            let older = &mut members[latest..];
            older.rotate_left(self.older_swept % older.len());
            self.older_swept += OLDER_PER_SWEEP;
            members.truncate(latest + OLDER_PER_SWEEP);
        }
        let mut alternatives = Vec::new();
        for member in members {
            let mut targets = targets_of(member, cx).into_iter();
            self.sweep.extend(targets.next());
            alternatives.extend(targets);
        }
        if let Some(others) = alternatives.get_mut(MIN_ALTERNATIVES / 2..) {
            others.shuffle(cx.rng);
        }
        alternatives
            .truncate(LATEST_PER_SWEEP.saturating_sub(self.sweep.len()).max(MIN_ALTERNATIVES));
        self.sweep.extend(alternatives);
        self.sweep_len = u32::try_from(self.sweep.len()).unwrap_or(u32::MAX);
    }

    pub(crate) fn redial(&mut self, to: SocketAddr, by: Carrier, cx: &mut Context<'_>) {
        let nonce = Nonce(cx.rng.random());
        if self.pending.len() == MAX_PENDING {
            self.pending.pop_front();
        }
        self.pending.push_back((nonce, to));
        cx.counters.heal_attempts += 1;
        let sent_at = cx.local.clock.unix_millis(cx.now).to_be_bytes();
        let body = Body::Redial(Redial { nonce, sent_at });
        cx.act(Action::Send { to, session: Session::NONE, body, by });
    }

    /// Starts the handshake with an address that has answered a redial, unless the answer is from a
    /// member that is up.
    pub(crate) fn handle_ack(&mut self, from: Session, nonce: Nonce, cx: &mut Context<'_>) {
        let Some(index) = self.pending.iter().position(|(sent, _)| *sent == nonce) else { return };
        let Some((_, addr)) = self.pending.remove(index) else { return };
        if !cx.members.iter().any(|member| member.is_up() && member.id().session == from) {
            cx.act(Action::Dial { addrs: vec![addr], member: None });
        }
    }
}

/// Schedules redials after a membership change.
pub(crate) fn on_change(change: &StatusChange, cx: &mut Context<'_>) {
    if cx.members.tombstones() > 0 {
        // This node's share of the missing members may have grown.
        cx.timers.set_earlier(Timer::ReconnectSweep, cx.now + MIN_SWEEP_TIME);
    }
    if !change.status.is_up() && cx.timers.at(Timer::Reconnect).is_none() {
        schedule_random_redial(cx);
    }
}

fn schedule_random_redial(cx: &mut Context<'_>) {
    let at = cx.now + cx.jittered(REDIAL_INTERVAL);
    cx.timers.set(Timer::Reconnect, at);
}

fn is_recent(missing: &Entry, now: Instant) -> bool {
    if missing.state() == MemberState::Down {
        return now - missing.since < RECENT_FAILURE;
    }
    missing.was_listed() && missing.has_left_within(RESTART_WINDOW, now)
}

fn is_expected_back(missing: &Entry, now: Instant) -> bool {
    now - missing.since < RESTART_GRACE && missing.has_outliving_services()
}

fn budget_factor(cx: &Context<'_>) -> u32 {
    let is_alone = cx.members.up() == 0 || cx.local.state == NodeState::CutOff;
    if is_alone { BUDGET_FACTOR_ALONE } else { 1 }
}

/// Returns the missing members that this node is responsible for.
///
/// Each down member is assigned to the nearest ring predecessor that saw it go down. Members that
/// joined later are skipped because they have never heard of it. The reason of the failure does not
/// matter, because a firewall that rejects packets makes a partition look like an exit.
fn own_share<'a>(vacant_seeds: &BTreeSet<SocketAddr>, cx: &Context<'a>) -> Vec<&'a Entry> {
    let mut share = Vec::new();
    // Track the earliest time at which any live member between this node and `entry` came up. If
    // `entry` went down before then, none of those members saw it fail, so this node must dial it.
    let mut witnessed_since = cx.now;
    for entry in cx.members.after(cx.local.hash) {
        let is_own = match entry.state() {
            MemberState::Alive | MemberState::Suspect => {
                witnessed_since = witnessed_since.min(entry.since);
                false
            }
            MemberState::Down => entry.since <= witnessed_since,
            // A seed may restart without knowing any peers. Without these redials, the cluster
            // takes 21 to 35 s to find it again.
            MemberState::Left => vacant_seeds.iter().any(|addr| entry.is_at(*addr)),
        };
        if is_own {
            share.push(entry);
        }
    }
    share
}

/// Returns the ways to reach a member, the usual one first.
fn targets_of(missing: &Entry, cx: &Context<'_>) -> Vec<Target> {
    let mut targets = Vec::new();
    for addr in cx.dial_addresses(missing) {
        if cx.allows(addr) && !cx.local.endpoints.contains(addr) {
            targets.push(Target { member: missing.id(), addr, by: Carrier::Datagram });
        }
    }
    // A NAT or load balancer may have pinned the usual source port to a dead backend.
    if let Some(&usual) = targets.first() {
        targets.push(Target { by: Carrier::NewSocket, ..usual });
    }
    targets
}

/// Sends this node's working address for `target` to the member `to`, which cannot reach `target`.
/// The address is sent only if `target` does not advertise it, for example because it is a
/// published container port.
pub(crate) fn introduce(target: &Entry, to: Id, cx: &mut Context<'_>) {
    let Some(path) = target.path() else { return };
    if !target.endpoints().contains(path) {
        let introduction =
            Introduction { name: target.name.clone(), endpoints: Endpoints::one(path) };
        cx.send_to(to, Body::Introduce(introduction));
    }
}

/// Dials an unreachable member at the address that `peer` has suggested.
pub(crate) fn handle_introduction(peer: &Peer, introduction: &Introduction, cx: &mut Context<'_>) {
    let Some(entry) = cx.members.find(peer.hash) else { return };
    if introduction.name == cx.local.name {
        return;
    }
    // Dial at most one address per family, to limit traffic amplification.
    let addrs = introduction.endpoints.iter().collect();
    cx.act(Action::Dial { addrs, member: Some(entry.id()) });
}
