//! Tags and services: publishes the record of this node (`publish`), and fetches those of others.
//!
//! A change waits a moment for others like it. Then each node that learns of it forwards it to its neighbours, once.
//! What is too long for one datagram is announced, and fetched (see `exchange`). Anti-entropy finds what was missed.

mod exchange;
mod fetch;
mod publish;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::context::{Context, Timer};
use crate::limit::{Rate, RateLimiter};
use crate::types::NameHash;
use crate::wire::Published;
use crate::{Instant, Record, Usage};
use fetch::Fetches;

/// How soon a record is forwarded, so that others travel with it; how often members are asked again.
const FORWARD_DELAY: Duration = Duration::from_millis(20);
const FETCH_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The limit of records that wait to be forwarded. Anti-entropy spreads the others.
const MAX_UPDATES: usize = 1_024;

/// Fragments sent to those who ask: to one address, and in all.
const FRAGMENT_RATE_PER_ADDRESS: Rate = Rate { per_second: 400, burst: 128 };
const FRAGMENT_RATE: Rate = Rate { per_second: 1_000, burst: 500 };
const MAX_FRAGMENT_SOURCES: usize = 1_024;

#[derive(Debug)]
pub(crate) struct Metadata {
    /// This node's own record.
    own: Arc<Record>,
    /// The version of it that others may know.
    published: Option<Arc<Published>>,
    /// When the present one is published, if it is not.
    publish_at: Option<Instant>,
    last_published: Option<Instant>,
    /// The records that wait to be forwarded, by the name hash of their member.
    updates: BTreeSet<NameHash>,
    fetches: Fetches,
    /// Whether a record was not fetched since the last comparison, because there were too many.
    had_no_room: bool,
    served: RateLimiter,
}

impl Metadata {
    pub(crate) fn new(own: Record, now: Instant) -> Self {
        Self {
            publish_at: if own.is_empty() { None } else { Some(now) },
            own: Arc::new(own),
            published: None,
            last_published: None,
            updates: BTreeSet::new(),
            fetches: Fetches::default(),
            had_no_room: false,
            served: RateLimiter::new(
                FRAGMENT_RATE_PER_ADDRESS,
                MAX_FRAGMENT_SOURCES,
                FRAGMENT_RATE,
                now,
            ),
        }
    }

    pub(crate) fn own(&self) -> Arc<Record> {
        Arc::clone(&self.own)
    }

    pub(crate) fn usage(&self) -> [Usage; 4] {
        let [fetches, large_fetches] = self.fetches.usage();
        [
            Usage::new("record_updates", self.updates.len(), MAX_UPDATES),
            fetches,
            large_fetches,
            self.served.usage("addresses_sent_records"),
        ]
    }

    /// Sends a record to others, which send it on.
    fn spread(&mut self, hash: NameHash, cx: &mut Context<'_>) {
        if self.updates.len() < MAX_UPDATES {
            self.updates.insert(hash);
            tick_soon(cx);
        }
    }

    /// Forwards records, and asks again for those that have not come.
    pub(crate) fn due(&mut self, cx: &mut Context<'_>) {
        self.forward(cx);
        self.retry_fetches(cx);
        if !self.updates.is_empty() {
            tick_soon(cx);
        }
        if !self.fetches.is_empty() {
            cx.timers.set_earlier(Timer::Records, cx.now + FETCH_CHECK_INTERVAL);
        }
        if let Some(at) = self.publish_at {
            cx.timers.set_earlier(Timer::Records, at);
        }
    }

    /// Returns the record of a member that is up, or that of this node, as it was published.
    fn published(&self, hash: NameHash, cx: &Context<'_>) -> Option<Arc<Published>> {
        if hash == cx.local.hash {
            return self.published.clone();
        }
        let entry = cx.members.find(hash)?;
        if entry.is_up() { entry.record.clone() } else { None }
    }
}

fn tick_soon(cx: &mut Context<'_>) {
    cx.timers.set_earlier(Timer::Records, cx.now + FORWARD_DELAY);
}
