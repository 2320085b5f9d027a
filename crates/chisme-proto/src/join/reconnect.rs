//! Reconnects to members that are down, which heals partitions.
//!
//! If a member answers, this node tells it that it is down here, and it refutes that with a higher incarnation. So two
//! halves of a partition become one cluster again.

use std::time::Duration;

use rand::RngExt;

use crate::context::{Action, Context, Timer};
use crate::membership::{Entry, Peer, StatusChange};
use crate::wire::Introduction;
use crate::{Instant, MemberState};

/// How often a node may dial one of the members that are missing.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// How many members that are missing the whole cluster dials in a period.
const DIALS_PER_CLUSTER: u32 = 3;

/// How long a member that has left counts as missing. It may have restarted, and not know this side: if all seeds
/// restart at the same time, they find only each other.
const RESTART_WINDOW: Duration = Duration::from_secs(20);

/// If a member is missing, this node dials it from time to time.
pub(crate) fn on_change(change: &StatusChange, cx: &mut Context<'_>) {
    if change.status.is_up() {
        return;
    }
    let is_soon =
        cx.timers.at(Timer::Reconnect).is_some_and(|at| at <= cx.now + 2 * RECONNECT_INTERVAL);
    if !is_soon {
        set_timer(cx);
    }
}

/// Dials a random member that is missing. The more nodes there are, the more rarely each of them does so.
pub(crate) fn due(cx: &mut Context<'_>) {
    let now = cx.now;
    if !cx.members.gone().any(|entry| should_reconnect(entry, now)) {
        // The next member that is missing sets the timer to an earlier time.
        if cx.members.tombstones() > 0 {
            // Then it is time to forget those that have left.
            cx.timers.set(Timer::Reconnect, cx.now + cx.config.forget_after);
        }
        return;
    }
    set_timer(cx);
    let nodes = u32::try_from(cx.members.up() + 1).unwrap_or(u32::MAX);
    if cx.rng.random_range(0..nodes) >= DIALS_PER_CLUSTER {
        return;
    }
    if let Some(entry) = cx.members.random(cx.rng, |entry| should_reconnect(entry, now)) {
        cx.counters.heal_attempts += 1;
        cx.act(Action::Dial { addrs: cx.dial_addresses(entry), member: None });
    }
}

fn should_reconnect(entry: &Entry, now: Instant) -> bool {
    match entry.state() {
        MemberState::Down => true,
        MemberState::Left => now - entry.since < RESTART_WINDOW,
        MemberState::Alive | MemberState::Suspect => false,
    }
}

fn set_timer(cx: &mut Context<'_>) {
    let at = cx.now + cx.jittered(RECONNECT_INTERVAL);
    cx.timers.set(Timer::Reconnect, at);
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
