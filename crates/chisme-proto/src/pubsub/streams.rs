//! Delivers the messages of each sender in order. Requests what is missing, and gives up a gap that nobody fills.

use std::collections::BTreeMap;
use std::time::Duration;

use super::PubSub;
use super::missed::Doubt;
use crate::context::{Action, Context, Timer};
use crate::membership::{Entry, RunTime};
use crate::types::Id;
use crate::wire::{Checkpoint, ContentId, Item, Malformed, Origin, message_from_bytes};
use crate::{Detector, Instant, MemberState, NodeName, Session, Usage};

/// A message may take a longer way than the next one, so a node waits before it requests it.
const REORDER_DELAY: Duration = Duration::from_millis(30);

/// How many numbers of a gap are requested at a time, and how often.
const REQUEST_WINDOW: u64 = 128;
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);

/// How long the next message of a sender may be missing.
const GAP_TIMEOUT: Duration = Duration::from_secs(3);

/// For so long after its join, a node takes the checkpoints that it learns as the past, whose messages are not for its readers.
const NEWCOMER_PERIOD: Duration = Duration::from_secs(5);

/// How long a sender may take to announce its last number. Then this node does, so that the sender hears of a number that
/// a faulty member has made up (`forged_answer_mutes_nobody`).
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// When a node first repeats the last number of a departed sender to its neighbours. Anti-entropy covers only members that
/// are up, and a neighbour may have missed the whole life of a short job.
const FIRST_DEPARTURE_REPEAT: Duration = Duration::from_secs(2);
const MAX_DEPARTURE_REPEATS: usize = 512;

/// The limit of streams besides those of members that are up.
const MAX_DEPARTED_STREAMS: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Streams {
    all: BTreeMap<Origin, Stream>,
    gaps: BTreeMap<Origin, Gap>,
    /// By the time of the repetition and the sender: when the sender departed.
    departures: BTreeMap<(Instant, Origin), Instant>,
    newcomer_until: Instant,
}

/// The messages of one sender in one session.
#[derive(Debug)]
struct Stream {
    name: NodeName,
    /// The number of the next message for the readers.
    next: u64,
    /// The highest number that is known to exist.
    last: u64,
    /// When that number became known.
    changed: Instant,
    /// Whether the readers have got one of its messages.
    is_read: bool,
    end: End,
}

/// Whether the readers can tell that a stream has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// Further messages may follow. The readers got the last one at this time, unless they got
    /// none, or `Missed` has marked the end since.
    Open(Option<Instant>),
    /// The sender has left with its last number.
    Closed,
}

impl Stream {
    fn checkpoint(&self, origin: &Origin) -> Checkpoint {
        Checkpoint { name: self.name.clone(), session: origin.session, number: self.last }
    }

    /// Returns whether the readers have got a message of this stream, or `Missed` in its place.
    const fn has_begun(&self) -> bool {
        self.next > 1
    }
}

/// The next message of a stream is missing.
#[derive(Debug)]
struct Gap {
    /// Since when the stream has not advanced.
    since: RunTime,
    request_at: Instant,
    /// The member that has told of a later number.
    source: Id,
}

impl Streams {
    pub(super) fn usage(&self, member_places: usize) -> [Usage; 2] {
        [
            Usage::new("message_senders", self.all.len(), member_places + MAX_DEPARTED_STREAMS),
            Usage::new("departure_repeats", self.departures.len(), MAX_DEPARTURE_REPEATS),
        ]
    }

    pub(super) fn joined(&mut self, now: Instant) {
        self.newcomer_until = now + NEWCOMER_PERIOD;
    }

    /// Returns the streams of all sessions of a name, the oldest first.
    fn of_name(&self, origin: Origin) -> impl Iterator<Item = (&Origin, &Stream)> {
        let oldest = Origin { session: Session::NONE, ..origin };
        self.all.range(oldest..).take_while(move |(other, _)| other.hash == origin.hash)
    }
}

impl PubSub {
    /// Returns whether this node still needs a message of another member.
    pub(crate) fn needs(&self, id: &ContentId, cx: &Context<'_>) -> bool {
        let sender = cx.members.find(id.origin.hash);
        if sender.is_some_and(|sender| sender.is_up() && sender.id().session < id.origin.session) {
            // The end of the earlier session comes first: its last number, or `Missed`.
            return false;
        }
        if self.log.get(id).is_some() {
            return false;
        }
        match self.streams.all.get(&id.origin) {
            Some(stream) => id.number >= stream.next,
            // Readers need the name. The checkpoint will bring it.
            None => sender.is_some(),
        }
    }

    /// Takes a message that this node [needs](Self::needs).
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

    /// `from` knows that another member has published up to this number.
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
            self.missed.report(Doubt::Joined, cx);
        }
        self.advance(origin, checkpoint.number, from, cx);
    }

    /// Delivers the messages that have waited for the record of their sender.
    pub(crate) fn deliver_held(&mut self, member: Id, cx: &mut Context<'_>) {
        let Some(origin) = cx.members.exactly(&member).map(Entry::origin) else { return };
        if self.streams.gaps.contains_key(&origin) {
            self.advance(origin, 0, member, cx);
        }
    }

    /// A member that was up is down or has left. If it has left, it has said its last number.
    pub(super) fn sender_departed(&mut self, member: Id, cx: &mut Context<'_>) {
        let Some(entry) = cx.members.exactly(&member) else { return };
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
        // A neighbour that is out of reach for longer calls members down, and so gets `Missed`.
        // A short `down_after` does not shorten this, because a paused neighbour detects nothing.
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

    /// A member is up again. Its number could not be announced while it was down.
    pub(super) fn sender_returned(&self, member: Id, cx: &mut Context<'_>) {
        let entry = cx.members.exactly(&member);
        if entry.is_some_and(|entry| self.streams.all.contains_key(&entry.origin())) {
            cx.timers.set_earlier(Timer::Unannounced, cx.now + ANNOUNCEMENT_TIMEOUT);
        }
    }

    /// Returns the numbers that this node has known for a while, and that their senders have not announced.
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

    /// Starts to follow a sender, unless this node does. If there is no room, the departed sender that has been silent for the
    /// longest time makes way.
    fn open(&mut self, origin: Origin, name: &NodeName, cx: &mut Context<'_>) {
        if self.streams.all.contains_key(&origin) {
            return;
        }
        if self.streams.all.len() >= cx.members.places() + MAX_DEPARTED_STREAMS {
            let departed = self.streams.all.iter().filter(|(other, _)| !is_up(other, cx));
            if let Some((&oldest, _)) = departed.min_by_key(|(_, stream)| stream.changed) {
                self.give_up(oldest, cx);
                self.streams.all.remove(&oldest);
                // Otherwise a new stream would deliver them again.
                self.log.remove_messages_of(oldest);
            }
        }
        let stream = Stream {
            name: name.clone(),
            next: 1,
            last: 0,
            changed: cx.now,
            is_read: false,
            end: End::Open(None),
        };
        self.streams.all.insert(origin, stream);
    }

    /// A sender has used this number. Delivers the messages that are next, and notes a gap behind them.
    fn advance(&mut self, origin: Origin, number: u64, source: Id, cx: &mut Context<'_>) {
        let Some(stream) = self.streams.all.get_mut(&origin) else { return };
        if number > stream.last {
            stream.last = number;
            stream.changed = cx.now;
            cx.timers.set_earlier(Timer::Unannounced, cx.now + ANNOUNCEMENT_TIMEOUT);
        }
        let old_next = stream.next;
        // Readers may look the sender up, so its messages wait for its Up, for up to `GAP_TIMEOUT`.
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

    /// Delivers the messages of a stream up to the first one that is missing.
    fn deliver_next(&mut self, origin: Origin, cx: &mut Context<'_>) {
        while let Some(stream) = self.streams.all.get_mut(&origin) {
            let id = ContentId::message(origin, stream.next);
            if self.log.get(&id).is_none() {
                break;
            }
            stream.next += 1;
            let name = stream.name.clone();
            if self.is_overtaken(origin, cx) {
                self.missed.report(Doubt::Gap, cx);
                continue;
            }
            self.end_earlier_sessions(origin, cx);
            self.deliver(&name, &id, cx);
            if let Some(stream) = self.streams.all.get_mut(&origin) {
                stream.is_read = true;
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

    /// Returns whether the readers have gone on to a later session of this sender. The member table decides which session
    /// counts, so that a forged one mutes nobody.
    fn is_overtaken(&self, origin: Origin, cx: &Context<'_>) -> bool {
        if is_up(&origin, cx) {
            return false;
        }
        // After a clock was set back, a session with a lower number may have come later. So a
        // replaced session must not begin after another one has.
        let sender = cx.members.find(origin.hash);
        let is_replaced = sender.is_some_and(|sender| sender.id().session > origin.session);
        let is_unread = self.streams.all.get(&origin).is_some_and(|stream| !stream.is_read);
        self.streams.of_name(origin).any(|(other, stream)| {
            let is_later = other.session > origin.session && stream.has_begun();
            is_later || is_replaced && is_unread && stream.is_read
        })
    }

    /// Ends the earlier sessions of a sender, so that `Missed` comes before the messages of this
    /// one.
    fn end_earlier_sessions(&mut self, origin: Origin, cx: &mut Context<'_>) {
        let oldest = Origin { session: Session::NONE, ..origin };
        while let Some((&earlier, _)) = self.streams.gaps.range(oldest..origin).next() {
            self.give_up(earlier, cx);
        }
        self.mark_previous_end(origin, cx);
    }

    /// Reports `Missed` if nothing marks the end of the sender's session before `origin`. The
    /// `Missed` of a crash does not if repaired messages have followed it. Without this rule, 17 of
    /// 1,200 seeds fail the test `missed_comes_before_each_gap_under_random_faults`.
    pub(super) fn mark_previous_end(&mut self, origin: Origin, cx: &mut Context<'_>) {
        let oldest = Origin { session: Session::NONE, ..origin };
        let mut earlier = self.streams.all.range_mut(oldest..origin);
        let Some((_, previous)) = earlier.rfind(|(_, stream)| stream.has_begun()) else { return };
        if let End::Open(delivered) = &mut previous.end
            && let Some(delivered) = delivered.take()
            && !self.missed.has_come_after(delivered)
        {
            self.missed.report(Doubt::MemberDown, cx);
        }
    }

    /// Ends the gap of a stream: delivers the messages that are here, with `Missed` in place of the others.
    fn give_up(&mut self, origin: Origin, cx: &mut Context<'_>) {
        self.streams.gaps.remove(&origin);
        while let Some(stream) = self.streams.all.get_mut(&origin)
            && stream.next <= stream.last
        {
            let held = self.log.first_message_of(origin, stream.next..=stream.last);
            stream.next = held.unwrap_or(stream.last + 1);
            self.missed.report(Doubt::Gap, cx);
            self.deliver_next(origin, cx);
        }
    }

    /// Requests missing messages, gives up old gaps, and repeats the last numbers of departed senders.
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
                let Some(member) = cx.members.exactly(&to) else { continue };
                // The messages are not for a newcomer. A member that was down and is back has raised its incarnation.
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
