//! Reconnects to members that are down, which heals partitions.
//!
//! If a member answers the handshake, the verifier probes it, and the member refutes its down
//! status with a higher incarnation. This merges the two sides of a partition. Random dials become
//! less frequent the longer a member is missing.
//!
//! As in the probe schedule, random choice makes the usual case fast, and a [`Sweep`] in ring order
//! bounds the worst case.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use crate::context::{Action, Context, Timer};
use crate::membership::{Entry, Peer, RESTART_WINDOW, StatusChange};
use crate::types::{Id, NameHash};
use crate::wire::{Body, Introduction};
use crate::{Endpoints, Instant, MemberState};

/// The lower bound on the interval between random reconnect attempts.
const MIN_RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RECONNECT_INTERVAL: Duration = Duration::from_secs(20);

/// The divisor for the reconnect backoff: the interval between attempts is the duration of the
/// member's absence divided by this value. Without the backoff, one dead member in a five-node
/// cluster increases idle traffic sevenfold.
const ABSENCE_PER_INTERVAL: u32 = 100;

/// The expected number of random reconnect attempts per interval, across the whole cluster.
const DIALS_PER_CLUSTER: u32 = 3;

/// The period within which the cluster dials every down member. Any of them may be the only
/// survivor on the other side of a partition, and the two sides must merge within 60 s of the
/// network recovering.
const SWEEP_PERIOD: Duration = Duration::from_secs(45);

/// Dials this node's share of the down members, round-robin.
///
/// With random dials alone, the partition in the `heal-among-the-dead` scenario takes 297 s to
/// heal, or 1,109 s with only two survivors.
#[derive(Debug, Default)]
pub(crate) struct Sweep {
    /// The member that was dialled last.
    last: Option<NameHash>,
}

impl Sweep {
    /// Dials the next member, pacing the timer so that a full pass takes [`SWEEP_PERIOD`].
    pub(crate) fn due(&mut self, cx: &mut Context<'_>) {
        let share = own_share(cx);
        let after_last = share.iter().find(|entry| Some(entry.hash()) > self.last);
        // With nothing to dial, leave the timer unset until `on_change` restarts it.
        let Some(next) = after_last.or(share.first()) else { return };
        self.last = Some(next.hash());
        dial(next, cx);
        let count = u32::try_from(share.len()).unwrap_or(u32::MAX);
        cx.timers.set(Timer::ReconnectSweep, cx.now + SWEEP_PERIOD / count);
    }
}

/// Returns the down members that this node is responsible for dialling, sorted by name hash.
///
/// Each down member is assigned to the nearest ring predecessor that saw it go down. Members that
/// joined later are skipped because they have never heard of it.
fn own_share<'a>(cx: &Context<'a>) -> Vec<&'a Entry> {
    let mut share = Vec::new();
    // Track the earliest time at which any live member between this node and `entry` came up. If
    // `entry` went down before then, none of those members saw it fail, so this node must dial it.
    let mut witnessed_since = cx.now;
    for entry in cx.members.after(cx.local.hash) {
        if entry.is_up() {
            witnessed_since = witnessed_since.min(entry.since);
        } else if entry.state() == MemberState::Down && entry.since <= witnessed_since {
            share.push(entry);
        }
    }
    share.sort_unstable_by_key(|entry| entry.hash());
    share
}

/// Schedules reconnect attempts after a membership change.
pub(crate) fn on_change(change: &StatusChange, cx: &mut Context<'_>) {
    if change.changes_who_is_up && cx.members.tombstones() > 0 {
        // Bring the sweep forward because this node's share of down members may have grown.
        cx.timers.set_earlier(Timer::ReconnectSweep, cx.now + SWEEP_PERIOD / 4);
    }
    if change.status.is_up() {
        return;
    }
    let is_soon =
        cx.timers.at(Timer::Reconnect).is_some_and(|at| at <= cx.now + 2 * MIN_RECONNECT_INTERVAL);
    if !is_soon {
        set_timer(MIN_RECONNECT_INTERVAL, cx);
    }
}

/// Dials a random missing member, with a probability that falls as the cluster grows.
///
/// `vacant_seeds` are the seed addresses at which a member has left and no other member is up.
pub(crate) fn due(vacant_seeds: &BTreeSet<SocketAddr>, cx: &mut Context<'_>) {
    let now = cx.now;
    let members = cx.members;
    let missing: Vec<&Entry> =
        members.gone().filter(|entry| should_reconnect(entry, vacant_seeds, now)).collect();
    let Some(shortest) = missing.iter().map(|entry| interval_for(entry, now)).min() else {
        // There is nothing to dial. `on_change` reschedules the timer when a member goes missing.
        if cx.members.tombstones() > 0 {
            // The same timer expires old tombstones, so keep it running.
            cx.timers.set(Timer::Reconnect, cx.now + cx.config.forget_after);
        }
        return;
    };
    set_timer(shortest, cx);
    let nodes = u32::try_from(cx.members.up() + 1).unwrap_or(u32::MAX);
    if cx.rng.random_range(0..nodes) >= DIALS_PER_CLUSTER {
        return;
    }
    // Favour recent failures so that long-dead members do not delay healing a new partition.
    let chosen = missing.choose_weighted(cx.rng, |entry| {
        MAX_RECONNECT_INTERVAL.as_millis() / interval_for(entry, now).as_millis()
    });
    if let Ok(entry) = chosen {
        dial(entry, cx);
    }
}

fn dial(missing: &Entry, cx: &mut Context<'_>) {
    cx.counters.heal_attempts += 1;
    cx.act(Action::Dial { addrs: cx.dial_addresses(missing), member: None });
}

fn should_reconnect(entry: &Entry, vacant_seeds: &BTreeSet<SocketAddr>, now: Instant) -> bool {
    match entry.state() {
        MemberState::Down => true,
        MemberState::Left if now - entry.since < RESTART_WINDOW => true,
        // Keep dialling a seed that has left, because it may restart without knowing any peers.
        // Without these dials, the cluster takes 21 to 35 s to find it again.
        MemberState::Left => {
            entry.endpoints().all().chain(entry.path()).any(|addr| vacant_seeds.contains(&addr))
        }
        MemberState::Alive | MemberState::Suspect => false,
    }
}

fn interval_for(missing: &Entry, now: Instant) -> Duration {
    let interval = (now - missing.since) / ABSENCE_PER_INTERVAL;
    interval.clamp(MIN_RECONNECT_INTERVAL, MAX_RECONNECT_INTERVAL)
}

fn set_timer(interval: Duration, cx: &mut Context<'_>) {
    let at = cx.now + cx.jittered(interval);
    cx.timers.set(Timer::Reconnect, at);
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
