//! Reconnects to members that are down, which heals partitions.
//!
//! If a member answers the handshake, the verifier probes it, and it refutes the Down with a higher
//! incarnation. So two halves of a partition become one cluster again. The longer a member is
//! missing, the less often it is dialled at random.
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

/// The shortest and the longest interval in which a node may dial one of the members that are missing.
const MIN_RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RECONNECT_INTERVAL: Duration = Duration::from_secs(20);

/// Between these limits, the interval is this fraction of the time for which a member has been missing. Without the backoff, one
/// dead member of five multiplies the idle traffic by seven.
const ABSENCE_PER_INTERVAL: u32 = 100;

/// How many members that are missing the whole cluster dials in a period.
const DIALS_PER_CLUSTER: u32 = 3;

/// The time in which a cluster dials every member that is down. Any of them may be the only
/// survivor behind a partition, which must merge within 60 s.
const SWEEP_PERIOD: Duration = Duration::from_secs(45);

/// Dials this node's share of the down members in turn. With random dials alone,
/// `heal-among-the-dead` takes 297 s, and 1,109 s for a pair.
#[derive(Debug, Default)]
pub(crate) struct Sweep {
    /// The member that was dialled last.
    last: Option<NameHash>,
}

impl Sweep {
    /// Dials the next member, and sets the timer so that a full turn takes [`SWEEP_PERIOD`].
    pub(crate) fn due(&mut self, cx: &mut Context<'_>) {
        let share = own_share(cx);
        let after_last = share.iter().find(|entry| Some(entry.hash()) > self.last);
        // `on_change` sets the timer again.
        let Some(next) = after_last.or(share.first()) else { return };
        self.last = Some(next.hash());
        dial(next, cx);
        let count = u32::try_from(share.len()).unwrap_or(u32::MAX);
        cx.timers.set(Timer::ReconnectSweep, cx.now + SWEEP_PERIOD / count);
    }
}

/// Returns the down members that this node sweeps, sorted by name hash.
///
/// Each belongs to its nearest predecessor on the ring that saw it go down. Members that joined
/// later have never heard of it.
fn own_share<'a>(cx: &Context<'a>) -> Vec<&'a Entry> {
    let mut share = Vec::new();
    // The earliest time at which a member between this node and `entry` came up. For a down
    // member, `since` is when it went down.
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

/// If a member is missing, this node dials it from time to time.
pub(crate) fn on_change(change: &StatusChange, cx: &mut Context<'_>) {
    if change.changes_who_is_up && cx.members.tombstones() > 0 {
        // The share may have grown.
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

/// Dials a random member that is missing. The more nodes there are, the more rarely each of them does so.
///
/// `vacant_seeds` are the seed addresses at which no member is up.
pub(crate) fn due(vacant_seeds: &BTreeSet<SocketAddr>, cx: &mut Context<'_>) {
    let now = cx.now;
    let members = cx.members;
    let missing: Vec<&Entry> =
        members.gone().filter(|entry| should_reconnect(entry, vacant_seeds, now)).collect();
    let Some(shortest) = missing.iter().map(|entry| interval_for(entry, now)).min() else {
        // The next member that is missing sets the timer to an earlier time.
        if cx.members.tombstones() > 0 {
            // Then it is time to forget those that have left.
            cx.timers.set(Timer::Reconnect, cx.now + cx.config.forget_after);
        }
        return;
    };
    set_timer(shortest, cx);
    let nodes = u32::try_from(cx.members.up() + 1).unwrap_or(u32::MAX);
    if cx.rng.random_range(0..nodes) >= DIALS_PER_CLUSTER {
        return;
    }
    // Members that died long ago must not delay the healing of a new partition.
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
        // A seed that has rebooted may know nobody else. Without this, it stays alone for 21 to 35 s.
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

/// A member cannot reach another one, which answers this node at an address that it does not name itself, such as that of a
/// published port. Tells the member that address.
pub(crate) fn introduce(target: &Entry, to: Id, cx: &mut Context<'_>) {
    let Some(path) = target.path() else { return };
    if !target.endpoints().contains(path) {
        let introduction =
            Introduction { name: target.name.clone(), endpoints: Endpoints::one(path) };
        cx.send_to(to, Body::Introduce(introduction));
    }
}

/// A member knows where another one answers that this node cannot reach. This node dials it there.
pub(crate) fn handle_introduction(peer: &Peer, introduction: &Introduction, cx: &mut Context<'_>) {
    let Some(entry) = cx.members.find(peer.hash) else { return };
    if introduction.name == cx.local.name {
        return;
    }
    // One small datagram must not make this node send to many addresses.
    let addrs = introduction.endpoints.iter().collect();
    cx.act(Action::Dial { addrs, member: Some(entry.id()) });
}
