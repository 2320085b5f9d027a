//! Delivers each sender's messages in order. Requests missing messages, and skips gaps that can't
//! be filled.

use std::collections::BTreeMap;
use std::time::Duration;

use super::PubSub;
use super::missed::MissReason;
use crate::context::{Action, Context, Timer};
use crate::membership::{Entry, RunTime};
use crate::types::Id;
use crate::wire::{Checkpoint, ContentId, Item, Malformed, Origin, message_from_bytes};
use crate::{Detector, Instant, MemberState, NodeName, Session, Usage};

/// How long to wait before requesting a missing message, in case it was merely reordered.
const REORDER_DELAY: Duration = Duration::from_millis(30);

/// The maximum number of missing messages requested from one stream at a time.
const REQUEST_WINDOW: u64 = 128;
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);

/// How long a stream may stall on a missing message before the gap is skipped.
const GAP_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a node counts as a newcomer after joining. A newcomer skips the messages up to each
/// sender's checkpoint instead of fetching them.
const NEWCOMER_PERIOD: Duration = Duration::from_secs(5);

/// How long to wait for a sender's checkpoint before announcing it on the sender's behalf. If a
/// faulty member has forged a message number, this announcement alerts the real sender (see the
/// test `forged_response_does_not_block_delivery`).
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The delay before a departed sender's final checkpoint is first resent to the neighbours.
/// Resending is needed because a neighbour may never have heard of a short-lived sender, and
/// anti-entropy covers only members that are up.
const FIRST_DEPARTURE_REPEAT: Duration = Duration::from_secs(2);
const MAX_DEPARTURE_REPEATS: usize = 512;

/// The number of extra streams allowed for departed senders.
const MAX_DEPARTED_STREAMS: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Streams {
    all: BTreeMap<Origin, Stream>,
    gaps: BTreeMap<Origin, Gap>,
    /// Scheduled resends of departed senders' checkpoints. Maps (due time, sender) to the departure
    /// time.
    departures: BTreeMap<(Instant, Origin), Instant>,
    newcomer_until: Instant,
}

/// The delivery state for one session of a sender.
#[derive(Debug)]
struct Stream {
    name: NodeName,
    /// The next message number to deliver.
    next: u64,
    /// The highest message number known to exist.
    last: u64,
    /// When `last` was updated.
    changed: Instant,
    /// Whether any message from this stream has been delivered.
    has_delivered: bool,
    end: End,
}

/// Whether a stream is known to be complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// More messages may follow. Holds the time of the latest delivery. The value is `None` if
    /// nothing has been delivered yet, or if subscribers are known to have received `Missed` since
    /// that delivery.
    Open(Option<Instant>),
    /// The sender left gracefully and announced its final message number.
    Closed,
}

impl Stream {
    fn checkpoint(&self, origin: &Origin) -> Checkpoint {
        Checkpoint { name: self.name.clone(), session: origin.session, number: self.last }
    }

    /// Returns whether any message in this stream has been delivered or skipped.
    const fn has_begun(&self) -> bool {
        self.next > 1
    }
}

/// The retry state of a stream whose next message is missing.
#[derive(Debug)]
struct Gap {
    /// When the gap opened or the stream last advanced.
    since: RunTime,
    request_at: Instant,
    /// The member from which to request the missing messages. It is the one that reported a higher
    /// message number.
    source: Id,
}

impl Streams {
    pub(super) fn usage(&self, member_slots: usize) -> [Usage; 2] {
        [
            Usage::new("message_senders", self.all.len(), member_slots + MAX_DEPARTED_STREAMS),
            Usage::new("departure_repeats", self.departures.len(), MAX_DEPARTURE_REPEATS),
        ]
    }

    pub(super) fn joined(&mut self, now: Instant) {
        self.newcomer_until = now + NEWCOMER_PERIOD;
    }

    /// Returns the streams of every session under `origin`'s name, oldest first.
    fn of_name(&self, origin: Origin) -> impl Iterator<Item = (&Origin, &Stream)> {
        let oldest = Origin { session: Session::NONE, ..origin };
        self.all.range(oldest..).take_while(move |(other, _)| other.hash == origin.hash)
    }
}

impl PubSub {
    /// Returns whether this node still needs the given message.
    pub(crate) fn needs(&self, id: &ContentId, cx: &Context<'_>) -> bool {
        let sender = cx.members.find(id.origin.hash);
        if sender.is_some_and(|sender| sender.is_up() && sender.id().session < id.origin.session) {
            // Ignore the new session until the previous one has ended, so that subscribers get its
            // final messages or `Missed` first.
            return false;
        }
        if self.log.get(id).is_some() {
            return false;
        }
        match self.streams.all.get(&id.origin) {
            Some(stream) => id.number >= stream.next,
            // Delivery needs the sender's name. If the sender is unknown, wait for its checkpoint,
            // which includes the name.
            None => sender.is_some(),
        }
    }

    /// Stores a message that this node [needs](Self::needs), and delivers it if it is next in
    /// order.
    pub(crate) fn add(
        &mut self,
        id: ContentId,
        bytes: Vec<u8>,
        from: Id,
        cx: &mut Context<'_>,
    ) -> Result<(), Malformed> {
        message_from_bytes(&bytes)?;
        if let Some(sender) = cx.members.find(id.origin.hash) {
            self.open(id.origin, &sender.name, cx);
        }
        cx.counters.messages_received += 1;
        self.log.add(id, bytes.into(), cx.now);
        self.advance(id.origin, id.number, from, cx);
        Ok(())
    }

    /// Handles a checkpoint, which states how far a sender has published. `from` is the member that
    /// sent the checkpoint to this node.
    pub(crate) fn handle_checkpoint(
        &mut self,
        checkpoint: &Checkpoint,
        from: Id,
        cx: &mut Context<'_>,
    ) {
        let origin = checkpoint.origin();
        self.open(origin, &checkpoint.name, cx);
        if cx.now < self.streams.newcomer_until
            && let Some(stream) = self.streams.all.get_mut(&origin)
            && !stream.has_begun()
        {
            stream.next = checkpoint.number + 1;
            self.missed.report(MissReason::Joined, cx);
        }
        self.advance(origin, checkpoint.number, from, cx);
    }

    /// Delivers messages that were held back while their sender's record was pending.
    pub(crate) fn deliver_held(&mut self, member: Id, cx: &mut Context<'_>) {
        let Some(origin) = cx.members.get(&member).map(Entry::origin) else { return };
        if self.streams.gaps.contains_key(&origin) {
            self.advance(origin, 0, member, cx);
        }
    }

    /// Handles a member going down or leaving, and schedules resends of its final checkpoint.
    pub(super) fn sender_departed(&mut self, member: Id, cx: &mut Context<'_>) {
        let Some(entry) = cx.members.get(&member) else { return };
        self.deliver_held(member, cx);
        let number = cx.members.progress(entry).checkpoint;
        if number > 0 {
            let checkpoint =
                Checkpoint { name: entry.name.clone(), session: member.session, number };
            self.handle_checkpoint(&checkpoint, member, cx);
        }
        let Some(stream) = self.streams.all.get_mut(&entry.origin()) else { return };
        if entry.state() == MemberState::Left {
            stream.end = End::Closed;
        }
        // Resend the checkpoint twice: after a short delay, and again after the longest failure
        // detection time. A neighbour that is unreachable for longer than that will declare members
        // down and report `Missed` anyway.
        //
        // A paused neighbour detects no failures, however short `down_after` is, so the second
        // delay is at least the default detection time.
        let default = Detector::default();
        let suspicion = cx.config.detector.longest_suspicion().max(default.longest_suspicion());
        let longest_detection = default.probe_period + suspicion;
        for delay in [FIRST_DEPARTURE_REPEAT, longest_detection] {
            if self.streams.departures.len() < MAX_DEPARTURE_REPEATS {
                self.streams.departures.insert((cx.now + delay, entry.origin()), cx.now);
                cx.timers.set_earlier(Timer::Gaps, cx.now + delay);
            }
        }
    }

    /// Schedules a check for overdue checkpoints when a sender comes back up, since the check skips
    /// members that are down.
    pub(super) fn sender_returned(&self, member: Id, cx: &mut Context<'_>) {
        let entry = cx.members.get(&member);
        if entry.is_some_and(|entry| self.streams.all.contains_key(&entry.origin())) {
            cx.timers.set_earlier(Timer::Unannounced, cx.now + ANNOUNCEMENT_TIMEOUT);
        }
    }

    /// Returns checkpoints for message numbers that their senders haven't announced within
    /// `ANNOUNCEMENT_TIMEOUT`.
    pub(crate) fn unannounced(&self, cx: &mut Context<'_>) -> Vec<(Id, Checkpoint)> {
        let mut overdue = Vec::new();
        for (origin, stream) in &self.streams.all {
            let Some(sender) = cx.members.in_session(origin.hash, origin.session) else { continue };
            if !sender.is_up() || cx.members.progress(sender).checkpoint >= stream.last {
                continue;
            }
            if cx.now - stream.changed < ANNOUNCEMENT_TIMEOUT {
                cx.timers.set_earlier(Timer::Unannounced, cx.now + ANNOUNCEMENT_TIMEOUT);
                continue;
            }
            overdue.push((sender.id(), stream.checkpoint(origin)));
        }
        overdue
    }

    /// Creates a stream for `origin` if there is none. If the stream limit has been reached, first
    /// evicts the least recently active stream whose sender has departed.
    fn open(&mut self, origin: Origin, name: &NodeName, cx: &mut Context<'_>) {
        if self.streams.all.contains_key(&origin) {
            return;
        }
        if self.streams.all.len() >= cx.members.slots() + MAX_DEPARTED_STREAMS {
            let departed = self.streams.all.iter().filter(|(other, _)| !is_up(other, cx));
            if let Some((&oldest, _)) = departed.min_by_key(|(_, stream)| stream.changed) {
                self.give_up(oldest, cx);
                self.streams.all.remove(&oldest);
                // Remove the sender's messages too, or reopening the stream would deliver them
                // again.
                self.log.remove_messages_of(oldest);
            }
        }
        let stream = Stream {
            name: name.clone(),
            next: 1,
            last: 0,
            changed: cx.now,
            has_delivered: false,
            end: End::Open(None),
        };
        self.streams.all.insert(origin, stream);
    }

    /// Records that message `number` exists, delivers everything that is now in order, and tracks
    /// any remaining gap.
    fn advance(&mut self, origin: Origin, number: u64, source: Id, cx: &mut Context<'_>) {
        let Some(stream) = self.streams.all.get_mut(&origin) else { return };
        if number > stream.last {
            stream.last = number;
            stream.changed = cx.now;
            cx.timers.set_earlier(Timer::Unannounced, cx.now + ANNOUNCEMENT_TIMEOUT);
        }
        let old_next = stream.next;
        // Subscribers may look up the sender, so hold back its messages until its `Up` event has
        // been emitted. They are held for at most `GAP_TIMEOUT`.
        let sender = cx.members.in_session(origin.hash, origin.session);
        if !sender.is_some_and(Entry::is_record_awaited) {
            self.deliver_next(origin, cx);
        }
        let Some(stream) = self.streams.all.get(&origin) else { return };
        if stream.next > stream.last {
            self.streams.gaps.remove(&origin);
            return;
        }
        let new = Gap { since: cx.run_time(), request_at: cx.now + REORDER_DELAY, source };
        let gap = self.streams.gaps.entry(origin).or_insert(new);
        if stream.next > old_next {
            gap.since = cx.run_time();
        }
        cx.timers.set_earlier(Timer::Gaps, gap.request_at);
    }

    /// Delivers a stream's messages up to the first gap.
    fn deliver_next(&mut self, origin: Origin, cx: &mut Context<'_>) {
        while let Some(stream) = self.streams.all.get_mut(&origin) {
            let id = ContentId::message(origin, stream.next);
            if self.log.get(&id).is_none() {
                break;
            }
            stream.next += 1;
            let name = stream.name.clone();
            if self.is_overtaken(origin, cx) {
                self.missed.report(MissReason::Gap, cx);
                continue;
            }
            self.end_earlier_sessions(origin, cx);
            self.deliver(&name, &id, cx);
            if let Some(stream) = self.streams.all.get_mut(&origin) {
                stream.has_delivered = true;
                if let End::Open(delivered) = &mut stream.end {
                    *delivered = Some(cx.now);
                }
            }
        }
        if let Some(current) = cx.members.find(origin.hash).map(Entry::origin)
            && current.session > origin.session
        {
            self.mark_previous_end(current, cx);
        }
    }

    /// Returns whether delivery has moved on to a later session of this sender. A session that is
    /// up in the member table is never overtaken, so a forged session can't silence the real one.
    fn is_overtaken(&self, origin: Origin, cx: &Context<'_>) -> bool {
        if is_up(&origin, cx) {
            return false;
        }
        // Session numbers come from the wall clock, so they can be out of order if the clock was
        // set back. To be safe, don't start delivering from a replaced session if messages from any
        // other session of this sender have been delivered.
        let sender = cx.members.find(origin.hash);
        let is_replaced = sender.is_some_and(|sender| sender.id().session > origin.session);
        let is_undelivered =
            self.streams.all.get(&origin).is_some_and(|stream| !stream.has_delivered);
        for (other, stream) in self.streams.of_name(origin) {
            if other.session > origin.session && stream.has_begun() {
                return true;
            }
            if is_replaced && is_undelivered && stream.has_delivered {
                return true;
            }
        }
        false
    }

    /// Ends the sender's earlier sessions, so that any `Missed` for them precedes `origin`'s
    /// messages.
    fn end_earlier_sessions(&mut self, origin: Origin, cx: &mut Context<'_>) {
        let oldest = Origin { session: Session::NONE, ..origin };
        while let Some((&earlier, _)) = self.streams.gaps.range(oldest..origin).next() {
            self.give_up(earlier, cx);
        }
        self.mark_previous_end(origin, cx);
    }

    /// Reports `Missed` for the sender's previous session (the one before `origin`), unless that
    /// session left gracefully or its last delivered message was already followed by `Missed`.
    ///
    /// A crash triggers `Missed` too, but refetched messages can still be delivered afterwards, so
    /// a second `Missed` may be needed. Without it, the test
    /// `missed_comes_before_each_gap_under_random_faults` fails for 17 of 1,200 seeds.
    pub(super) fn mark_previous_end(&mut self, origin: Origin, cx: &mut Context<'_>) {
        let oldest = Origin { session: Session::NONE, ..origin };
        let mut earlier = self.streams.all.range_mut(oldest..origin);
        let Some((_, previous)) = earlier.rfind(|(_, stream)| stream.has_begun()) else { return };
        if let End::Open(delivered) = &mut previous.end
            && let Some(delivered) = delivered.take()
            && !self.missed.has_come_after(delivered)
        {
            self.missed.report(MissReason::MemberDown, cx);
        }
    }

    /// Abandons a stream's gaps: delivers the buffered messages, with `Missed` in place of the
    /// missing ones.
    fn give_up(&mut self, origin: Origin, cx: &mut Context<'_>) {
        self.streams.gaps.remove(&origin);
        while let Some(stream) = self.streams.all.get_mut(&origin)
            && stream.next <= stream.last
        {
            let held = self.log.first_message_of(origin, stream.next..=stream.last);
            stream.next = held.unwrap_or(stream.last + 1);
            self.missed.report(MissReason::Gap, cx);
            self.deliver_next(origin, cx);
        }
    }

    /// Requests missing messages, abandons expired gaps, and resends departed senders' checkpoints.
    pub(crate) fn gaps_due(&mut self, cx: &mut Context<'_>) {
        let mut timed_out = Vec::new();
        for (origin, gap) in &mut self.streams.gaps {
            if cx.run_time() - gap.since >= GAP_TIMEOUT {
                timed_out.push(*origin);
                continue;
            }
            if gap.request_at <= cx.now
                && let Some(stream) = self.streams.all.get(origin)
            {
                gap.request_at = cx.now + REQUEST_INTERVAL;
                let numbers = stream.next..=stream.last.min(stream.next + REQUEST_WINDOW - 1);
                let ids = numbers.map(|number| ContentId::message(*origin, number));
                let ids = ids.filter(|id| self.log.get(id).is_none()).collect();
                cx.act(Action::Fetch { ids, source: gap.source });
            }
            cx.timers.set_earlier(Timer::Gaps, gap.request_at);
        }
        for origin in timed_out {
            self.give_up(origin, cx);
        }
        self.repeat_departures(cx);
    }

    fn repeat_departures(&mut self, cx: &mut Context<'_>) {
        while let Some(first) = self.streams.departures.first_entry() {
            let (at, origin) = *first.key();
            if at > cx.now {
                return cx.timers.set_earlier(Timer::Gaps, at);
            }
            let departed = first.remove();
            let Some(stream) = self.streams.all.get(&origin) else { continue };
            let checkpoint = stream.checkpoint(&origin);
            for to in cx.members.neighbours(cx.local.hash) {
                let Some(member) = cx.members.get(&to) else { continue };
                // Skip members that joined after the sender departed. A non-zero incarnation means
                // that the member may be returning rather than new.
                if member.since <= departed || member.status.incarnation > 0 {
                    cx.act(Action::SendItems {
                        to,
                        items: vec![Item::Checkpoint(checkpoint.clone())],
                    });
                }
            }
        }
    }
}

fn is_up(origin: &Origin, cx: &Context<'_>) -> bool {
    cx.members.in_session(origin.hash, origin.session).is_some_and(Entry::is_up)
}
