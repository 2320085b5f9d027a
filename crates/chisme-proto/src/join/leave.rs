//! Graceful leave: notifies some members and stops the node once a few have acknowledged.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::context::{Action, Context, Timer};
use crate::membership::Entry;
use crate::types::NameHash;
use crate::wire::Body;
use crate::{Instant, StopReason};

/// The number of members notified in each attempt to leave. The node stops once
/// [`LEAVE_ACK_THRESHOLD`] members have acknowledged the announcement.
const LEAVE_FANOUT: usize = 8;
const LEAVE_ACK_THRESHOLD: usize = 3;

/// How often the leave announcement is resent. After [`LEAVE_TIMEOUT`], the node stops even if no
/// member has acknowledged it.
const LEAVE_RETRY_INTERVAL: Duration = Duration::from_millis(150);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Leave {
    acknowledged: BTreeSet<NameHash>,
    since: Instant,
    /// The sequence number of this node's last message, so that subscribers can detect a gap.
    last_number: u64,
}

impl Leave {
    pub(crate) fn start(&mut self, last_number: u64, cx: &mut Context<'_>) {
        self.since = cx.now;
        self.last_number = last_number;
        self.due(cx);
    }

    /// Notifies members that have not acknowledged the leave yet, or stops the node on timeout.
    pub(crate) fn due(&self, cx: &mut Context<'_>) {
        if cx.now - self.since >= LEAVE_TIMEOUT {
            return cx.act(Action::Stop(StopReason::Left));
        }
        // Notify the ring predecessors first. They hold lifelines to this node, and would mistake
        // its exit for a crash.
        let up = cx.members.up_after(cx.local.hash).rev();
        for entry in up.filter(|entry| !self.has_acknowledged(entry)).take(LEAVE_FANOUT) {
            cx.send_to(entry.id(), Body::Leaving(self.last_number));
        }
        cx.timers
            .set(Timer::Leave, (cx.now + LEAVE_RETRY_INTERVAL).min(self.since + LEAVE_TIMEOUT));
        self.stop_if_known(cx);
    }

    pub(crate) fn acknowledged(&mut self, by: NameHash, cx: &mut Context<'_>) {
        self.acknowledged.insert(by);
        self.stop_if_known(cx);
    }

    /// Stops the node once enough members, or all remaining members, have acknowledged. Acks from
    /// members that are no longer up are not counted.
    pub(crate) fn stop_if_known(&self, cx: &mut Context<'_>) {
        let acknowledged =
            cx.members.iter().filter(|entry| entry.is_up() && self.has_acknowledged(entry)).count();
        if acknowledged >= LEAVE_ACK_THRESHOLD || acknowledged >= cx.members.up() {
            cx.act(Action::Stop(StopReason::Left));
        }
    }

    fn has_acknowledged(&self, entry: &Entry) -> bool {
        self.acknowledged.contains(&entry.hash())
    }
}
