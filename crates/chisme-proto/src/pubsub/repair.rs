//! Repairs gaps: requests lost messages, and reports them as missed after a timeout.

use std::net::SocketAddr;
use std::time::Duration;

use super::{Bundles, PubSub};
use crate::context::{Context, Timer};
use crate::membership::Entry;
use crate::types::Id;
use crate::wire::{Body, MessageBody, MissingRange, Origin};
use crate::{Instant, Output, Received};

/// A message may come on a longer way than the next one, so a node waits before it asks. Then it asks another member each time.
const FIRST_REPAIR_DELAY: Duration = Duration::from_millis(30);
const REPAIR_INTERVAL: Duration = Duration::from_millis(200);

/// How long the next message of a sender may be missing. A node that hears nobody waits longer.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(3);

/// The limit of datagrams that answer one request.
const MAX_REPAIR_DATAGRAMS: usize = 16;

/// The next message of a sender is missing.
#[derive(Debug)]
pub(super) struct Gap {
    /// Since when no message of the sender could be handed out.
    pub(super) since: Instant,
    request_at: Instant,
    tries: usize,
    /// The member that has a later number.
    reported_by: Id,
}

impl PubSub {
    /// Asks soon for the messages of a sender that are missing, if there are any.
    pub(super) fn look_for_gap(&mut self, origin: Origin, reported_by: Id, cx: &mut Context<'_>) {
        let Some(stream) = self.streams.get_mut(&origin) else { return };
        if stream.next > stream.last {
            return;
        }
        let request_at = cx.now + FIRST_REPAIR_DELAY;
        let gap = Gap { since: cx.now, request_at, tries: 0, reported_by };
        let gap = stream.gap.get_or_insert(gap);
        cx.timers.set_earlier(Timer::Messages, gap.request_at);
    }

    /// This node was alone. The messages that were missing may come now.
    pub(super) fn resume_repairs(&mut self, cx: &mut Context<'_>) {
        for gap in self.streams.values_mut().filter_map(|stream| stream.gap.as_mut()) {
            gap.since = cx.now;
            gap.request_at = cx.now + FIRST_REPAIR_DELAY;
            cx.timers.set_earlier(Timer::Messages, gap.request_at);
        }
    }

    /// Asks for missing messages whose time has come.
    pub(super) fn repair_gaps(&mut self, cx: &mut Context<'_>) {
        if cx.members.up() == 0 {
            // Nobody could answer. The first member that comes up wakes this node.
            return;
        }
        // The messages may still come when this node hears others again.
        let is_cut_off = cx.local.health.is_deaf(cx.now);
        let mut due = Vec::new();
        let mut lost = Vec::new();
        for (&origin, stream) in &mut self.streams {
            let Some(gap) = &mut stream.gap else { continue };
            if is_cut_off {
                gap.since = cx.now;
            }
            if cx.now.saturating_since(gap.since) >= REPAIR_TIMEOUT {
                lost.push(origin);
            } else if gap.request_at <= cx.now {
                gap.request_at = cx.now + REPAIR_INTERVAL;
                gap.tries += 1;
                due.push((origin, gap.tries, gap.reported_by));
            }
            cx.timers.set_earlier(Timer::Messages, gap.request_at);
        }
        for (origin, tries, reported_by) in due {
            self.request_repair(origin, tries, reported_by, cx);
        }
        for origin in lost {
            self.give_up(origin, cx);
        }
    }

    fn request_repair(&self, origin: Origin, tries: usize, reported_by: Id, cx: &mut Context<'_>) {
        let Some(stream) = self.streams.get(&origin) else { return };
        let range = MissingRange { origin, first: stream.next, last: stream.last };
        let missing = self.log.missing(&range);
        let sender = cx.members.in_session(origin.hash, origin.session);
        let sender = sender.filter(|entry| entry.is_up()).map(Entry::id);
        let to = match tries % 3 {
            1 => Some(reported_by),
            2 if sender.is_some() => sender,
            _ => cx.members.random_reached(cx.rng).map(Entry::id),
        };
        if let Some(to) = to {
            cx.send_to(to, Body::Message(MessageBody::Missing(missing)));
        }
    }

    /// Tells the readers that messages are missing, and goes on with the next one that is here.
    fn give_up(&mut self, origin: Origin, cx: &mut Context<'_>) {
        let Some(stream) = self.streams.get_mut(&origin) else { return };
        let range = MissingRange { origin, first: stream.next, last: stream.last };
        let missing = self.log.missing(&range);
        stream.next = missing.first().map_or(stream.last, |missing| missing.last) + 1;
        let reported_by = stream.gap.take().map(|gap| gap.reported_by);
        cx.counters.messages_missed += 1;
        let from = stream.name.clone();
        cx.output(Output::Received(Received::Missed { from }));
        self.deliver(origin, cx);
        if let Some(reported_by) = reported_by {
            self.look_for_gap(origin, reported_by, cx);
        }
    }

    /// Sends the messages that a member lacks, as far as this node has them.
    pub(super) fn answer_missing(
        &mut self,
        ranges: &[MissingRange],
        to: Id,
        addr: SocketAddr,
        cx: &mut Context<'_>,
    ) {
        let mut bundles = Bundles::new(MAX_REPAIR_DATAGRAMS, cx);
        for range in ranges {
            for sent in self.log.range(range) {
                if !bundles.add(sent) {
                    break;
                }
            }
        }
        for bundle in bundles.full {
            if !self.may_answer(addr, cx) {
                return;
            }
            cx.send_to(to, Body::Message(MessageBody::Repeated(bundle)));
        }
    }

    /// This process was stopped for this time, in which nothing could arrive.
    pub(crate) fn shift(&mut self, late: Duration) {
        for stream in self.streams.values_mut() {
            if let Some(gap) = &mut stream.gap {
                gap.since = gap.since + late;
            }
        }
        for message in self.in_flight.values_mut() {
            message.since = message.since + late;
        }
        self.rounds.was_away = true;
    }
}
