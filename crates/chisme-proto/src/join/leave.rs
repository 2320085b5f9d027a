//! Graceful leave: notifies some members, and stops the node once a few have acknowledged.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::context::{Action, Context, Timer};
use crate::membership::Entry;
use crate::types::NameHash;
use crate::wire::Body;
use crate::{Instant, StopReason};

/// How many members are told, and how many acknowledgements are enough.
const LEAVE_FANOUT: usize = 8;
const LEAVE_ACK_THRESHOLD: usize = 3;

/// How often the others are told again, and when the node stops in any case.
const LEAVE_RETRY_INTERVAL: Duration = Duration::from_millis(150);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Leave {
    acknowledged: BTreeSet<NameHash>,
    since: Instant,
    /// The number of the last message of this node. It shows readers whether they have all.
    last_number: u64,
}

impl Leave {
    pub(crate) fn start(&mut self, last_number: u64, cx: &mut Context<'_>) {
        self.since = cx.now;
        self.last_number = last_number;
        self.due(cx);
    }

    /// Tells members that have not acknowledged it.
    pub(crate) fn due(&self, cx: &mut Context<'_>) {
        if cx.now - self.since >= LEAVE_TIMEOUT {
            return cx.act(Action::Stop(StopReason::Left));
        }
        // The members before this one keep lifelines to it. They must know before these end.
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

    /// Stops if enough members know, or if nobody is left to be told. Those who leave too do not count.
    pub(crate) fn stop_if_known(&self, cx: &mut Context<'_>) {
        let acknowledged =
            cx.members.iter().filter(|entry| entry.is_up() && self.has_acknowledged(entry)).count();
        if acknowledged >= LEAVE_ACK_THRESHOLD || acknowledged >= cx.members.up() {
            cx.act(Action::Stop(StopReason::Left));
        }
    }

    /// Returns whether a member has acknowledged that this node leaves.
    fn has_acknowledged(&self, entry: &Entry) -> bool {
        self.acknowledged.contains(&entry.hash())
    }
}
