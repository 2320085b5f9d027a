//! A numbered log of recently received messages, which subscribers stream.
//!
//! A client that reconnects sends the last ID it received, and the log replays the messages it
//! missed. If the log no longer has them, the client gets a `missed` event.

use std::collections::VecDeque;
use std::sync::Arc;

use chisme::{Cluster, Messages, Received};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::api::messages::{MessageEvent, MessageLine};

/// Limits on the number and total size of retained messages, across all topics.
const MAX_MESSAGES: usize = 1024;
const MAX_BYTES: usize = 1024 * 1024;

/// Recent messages from all topics.
pub(crate) struct MessageLog {
    session: String,
    state: Mutex<State>,
    /// Wakes the readers after each message.
    added: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    lines: VecDeque<MessageLine>,
    bytes: usize,
    /// The sequence number of the latest message.
    last: u64,
    has_ended: bool,
}

impl MessageLog {
    /// Creates a log, and spawns a task that records received messages until the node stops.
    pub(crate) fn follow(cluster: &Cluster) -> Arc<Self> {
        let session = cluster.snapshot().local().session.to_string();
        let recent = Arc::new(Self::new(session));
        tokio::spawn(Arc::clone(&recent).collect(cluster.subscribe_all()));
        recent
    }

    fn new(session: String) -> Self {
        Self { session, state: Mutex::default(), added: watch::Sender::new(()) }
    }

    async fn collect(self: Arc<Self>, mut messages: Messages) {
        while let Some(received) = messages.next().await {
            self.add(&received);
        }
        self.lock().has_ended = true;
        self.added.send_replace(());
    }

    fn add(&self, received: &Received) {
        let line = MessageLine::of(received);
        let mut state = self.lock();
        state.last += 1;
        state.bytes += line.len();
        state.lines.push_back(line);
        while state.lines.len() > MAX_MESSAGES || state.bytes > MAX_BYTES {
            let dropped = state.lines.pop_front().map_or(0, |line| line.len());
            state.bytes -= dropped;
        }
        drop(state);
        self.added.send_replace(());
    }

    /// Returns a reader for `topic` that resumes after the message ID `after`. Without an ID, the
    /// reader starts with the next message to arrive.
    pub(crate) fn read(self: &Arc<Self>, topic: String, after: Option<&str>) -> MessageReader {
        let state = self.lock();
        let position = after.and_then(|id| self.number(id)).filter(|number| *number <= state.last);
        let first = (after.is_some() && position.is_none()).then(MessageLine::missed);
        let known = position.unwrap_or(state.last);
        drop(state);
        MessageReader {
            recent: Arc::clone(self),
            topic,
            first,
            known,
            added: self.added.subscribe(),
        }
    }

    /// Extracts the sequence number from a message ID. Returns `None` if the ID is malformed or
    /// from another session.
    fn number(&self, id: &str) -> Option<u64> {
        let (session, number) = id.split_once('-')?;
        if session == self.session { number.parse().ok() } else { None }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// A subscriber's cursor into the message log.
pub(crate) struct MessageReader {
    recent: Arc<MessageLog>,
    topic: String,
    /// A `missed` event to deliver first, if the client tried to resume from an unknown ID.
    first: Option<MessageLine>,
    /// The sequence number of the last message that was delivered or skipped.
    known: u64,
    added: watch::Receiver<()>,
}

impl MessageReader {
    /// Waits for the topic's next message and its ID. Returns `None` once the node has stopped.
    /// Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<(String, MessageLine)> {
        loop {
            self.added.borrow_and_update();
            // Read `has_ended` before checking for messages. Otherwise we could miss final messages
            // that another thread appends between the two reads.
            let has_ended = self.recent.lock().has_ended;
            if let Some(line) = self.next_known() {
                return Some((self.position(), line));
            }
            if has_ended {
                return None;
            }
            self.added.changed().await.ok()?;
        }
    }

    /// Returns the reader's position as an ID that a client can resume from.
    pub(crate) fn position(&self) -> String {
        format!("{}-{}", self.recent.session, self.known)
    }

    fn next_known(&mut self) -> Option<MessageLine> {
        if let Some(line) = self.first.take() {
            return Some(line);
        }
        let state = self.recent.lock();
        let dropped = state.last - state.lines.len() as u64;
        if self.known < dropped {
            self.known = dropped;
            return Some(MessageLine::missed());
        }
        while self.known < state.last {
            let place = usize::try_from(self.known - dropped).expect("below MAX_MESSAGES");
            let line = &state.lines[place];
            self.known += 1;
            if line.topic.as_ref().is_none_or(|topic| *topic == self.topic) {
                return Some(line.clone());
            }
        }
        None
    }
}

impl MessageLine {
    fn of(received: &Received) -> Self {
        match received {
            Received::Message(message) => Self {
                event: MessageEvent::Message,
                from: Some(message.from.to_string()),
                topic: Some(message.topic.to_string()),
                data: Some(message.text().into_owned()),
            },
            Received::Missed => Self::missed(),
        }
    }

    /// Returns the payload size in bytes.
    fn len(&self) -> usize {
        self.data.as_ref().map_or(0, String::len)
    }

    /// Creates a `missed` event. It has no sender or topic, because any message may have been lost.
    const fn missed() -> Self {
        Self { event: MessageEvent::Missed, from: None, topic: None, data: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reader_continues_after_its_last_message() {
        let recent = Arc::new(MessageLog::new("5e55".to_owned()));
        recent.add(&Received::Missed);
        let mut reader = recent.read("cache".to_owned(), None);
        recent.add(&Received::Missed);
        recent.add(&Received::Missed);
        let (id, line) = reader.next().await.expect("it runs");
        assert_eq!((id.as_str(), line), ("5e55-2", MessageLine::missed()));
        let (id, line) = recent.read("cache".to_owned(), Some(&id)).next().await.expect("it runs");
        assert_eq!((id.as_str(), line), ("5e55-3", MessageLine::missed()));
    }

    #[tokio::test]
    async fn unknown_position_starts_with_missed() {
        let recent = Arc::new(MessageLog::new("5e55".to_owned()));
        for _ in 0..=MAX_MESSAGES {
            recent.add(&Received::Missed);
        }
        for known in ["start", "5e55-0", "5e55-999999", "0123-5", "nonsense"] {
            let mut reader = recent.read("cache".to_owned(), Some(known));
            let (_, line) = reader.next().await.expect("it runs");
            assert_eq!(line, MessageLine::missed(), "{known}");
        }
    }
}
