//! Asks for messages that are missing, and gives up after some seconds. Then the readers hear of it.

use std::net::SocketAddr;
use std::time::Duration;

use super::{Bundles, Messages};
use crate::context::{Context, Timer};
use crate::membership::Entry;
use crate::types::Id;
use crate::wire::{Body, MessageBody, MissingRange, Origin};
use crate::{Instant, Output, Received};

/// A message may come on a longer way than the next one, so a node waits before it asks. Then it asks another member each time.
const FIRST_QUESTION: Duration = Duration::from_millis(30);
const ASK_AGAIN: Duration = Duration::from_millis(200);

/// How long the next message of a sender may be missing. A node that hears nobody waits longer.
const GIVE_UP: Duration = Duration::from_secs(3);

/// The limit of datagrams that answer one question.
const MAX_ANSWER: usize = 16;

/// The next message of a sender is missing.
#[derive(Debug)]
pub(super) struct Gap {
    /// Since when no message of the sender could be handed out.
    pub(super) since: Instant,
    ask_at: Instant,
    tries: usize,
    /// The member that has a later number.
    told_by: Id,
}

impl Messages {
    /// Asks soon for the messages of a sender that are missing, if there are any.
    pub(super) fn look_for_gap(&mut self, origin: Origin, told_by: Id, cx: &mut Context<'_>) {
        let Some(stream) = self.streams.get_mut(&origin) else { return };
        if stream.next > stream.last {
            return;
        }
        let ask_at = cx.now + FIRST_QUESTION;
        let gap = Gap { since: cx.now, ask_at, tries: 0, told_by };
        let gap = stream.gap.get_or_insert(gap);
        cx.timers.set_earlier(Timer::Messages, gap.ask_at);
    }

    /// This node was alone. The messages that were missing may come now.
    pub(super) fn ask_after_return(&mut self, cx: &mut Context<'_>) {
        for gap in self.streams.values_mut().filter_map(|stream| stream.gap.as_mut()) {
            gap.since = cx.now;
            gap.ask_at = cx.now + FIRST_QUESTION;
            cx.timers.set_earlier(Timer::Messages, gap.ask_at);
        }
    }

    /// Asks for missing messages whose time has come.
    pub(super) fn ask_missing(&mut self, cx: &mut Context<'_>) {
        if cx.members.up() == 0 {
            // Nobody could answer. The first member that comes up wakes this node.
            return;
        }
        // The messages may still come when this node hears others again.
        let is_cut_off = cx.me.hearing.is_silent(&cx.config.detector, cx.now);
        let mut due = Vec::new();
        let mut lost = Vec::new();
        for (&origin, stream) in &mut self.streams {
            let Some(gap) = &mut stream.gap else { continue };
            if is_cut_off {
                gap.since = cx.now;
            }
            if cx.now.saturating_since(gap.since) >= GIVE_UP {
                lost.push(origin);
            } else if gap.ask_at <= cx.now {
                gap.ask_at = cx.now + ASK_AGAIN;
                gap.tries += 1;
                due.push((origin, gap.tries, gap.told_by));
            }
            cx.timers.set_earlier(Timer::Messages, gap.ask_at);
        }
        for (origin, tries, told_by) in due {
            self.ask(origin, tries, told_by, cx);
        }
        for origin in lost {
            self.give_up(origin, cx);
        }
    }

    fn ask(&self, origin: Origin, tries: usize, told_by: Id, cx: &mut Context<'_>) {
        let Some(stream) = self.streams.get(&origin) else { return };
        let range = MissingRange { origin, first: stream.next, last: stream.last };
        let missing = self.log.missing(&range);
        let sender = cx.members.in_session(origin.hash, origin.session);
        let sender = sender.filter(|entry| entry.is_up()).map(Entry::id);
        let to = match tries % 3 {
            1 => Some(told_by),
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
        let told_by = stream.gap.take().map(|gap| gap.told_by);
        cx.counters.messages_missed += 1;
        let from = stream.name.clone();
        cx.output(Output::Received(Received::Missed { from }));
        self.hand_out(origin, cx);
        if let Some(told_by) = told_by {
            self.look_for_gap(origin, told_by, cx);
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
        let mut bundles = Bundles::new(MAX_ANSWER, cx);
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
        for message in self.under_way.values_mut() {
            message.since = message.since + late;
        }
        self.rounds.was_away = true;
    }
}
