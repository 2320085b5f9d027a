//! Recently received messages, which subscribers stream.
//!
//! A client that cannot resume where it left off gets a `missed` event.

use std::sync::Arc;

use chisme::{Cluster, Messages, Received};

use super::replay_log::{Cursor, Entry, Lagged, ReplayLog};
use crate::api::messages::{MessageEvent, MessageLine};

/// Recent messages from all topics.
pub(crate) struct MessageLog {
    log: ReplayLog<MessageLine>,
}

impl MessageLog {
    /// Creates a log and spawns a task that records received messages until the node stops.
    pub(crate) fn follow(cluster: &Cluster) -> Arc<Self> {
        let session = cluster.snapshot().local().session.to_string();
        let recent = Arc::new(Self::new(session));
        tokio::spawn(Arc::clone(&recent).collect(cluster.subscribe_all()));
        recent
    }

    fn new(session: String) -> Self {
        Self { log: ReplayLog::new(session) }
    }

    async fn collect(self: Arc<Self>, mut messages: Messages) {
        while let Some(received) = messages.next().await {
            self.add(&received);
        }
        self.log.close();
    }

    fn add(&self, received: &Received) {
        self.log.push(MessageLine::of(received));
    }

    /// Returns a reader for `topic` that resumes after the message ID `after`. Without an ID, the
    /// reader starts with the next message to arrive.
    pub(crate) fn read(&self, topic: String, after: Option<&str>) -> MessageReader {
        match after.and_then(|id| self.log.resume(id)) {
            Some(cursor) => MessageReader { cursor, topic, has_gap: false },
            None => MessageReader { cursor: self.log.tail(0), topic, has_gap: after.is_some() },
        }
    }
}

/// One subscriber's stream of messages.
pub(crate) struct MessageReader {
    cursor: Cursor<MessageLine>,
    topic: String,
    /// Set if the client tried to resume from an unknown ID and has yet to be sent a `missed`
    /// event.
    has_gap: bool,
}

impl MessageReader {
    /// Waits for the topic's next message and its ID. Returns `None` once the node has stopped.
    /// Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<(String, MessageLine)> {
        if std::mem::take(&mut self.has_gap) {
            return Some((self.position(), MessageLine::missed()));
        }
        let line = match self.cursor.next(|line| line.belongs_to(&self.topic)).await? {
            Ok(line) => line,
            Err(Lagged) => MessageLine::missed(),
        };
        Some((self.position(), line))
    }

    /// Returns the reader's position as an ID that a client can resume from.
    pub(crate) fn position(&self) -> String {
        self.cursor.id()
    }
}

impl Entry for MessageLine {
    fn payload_bytes(&self) -> usize {
        self.data.as_ref().map_or(0, String::len)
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

    /// Returns whether subscribers of `topic` receive this line. A `missed` event has no topic and
    /// goes to every subscriber.
    fn belongs_to(&self, topic: &str) -> bool {
        self.topic.as_ref().is_none_or(|own| own == topic)
    }

    /// Creates a `missed` event. It has no sender or topic, because we do not know which messages
    /// were lost.
    const fn missed() -> Self {
        Self { event: MessageEvent::Missed, from: None, topic: None, data: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::streams::replay_log::MAX_ENTRIES;

    #[tokio::test]
    async fn reader_continues_after_its_last_message() {
        let recent = Arc::new(MessageLog::new("5e55".to_owned()));
        recent.add(&Received::Missed);
        let mut reader = recent.read("cache".to_owned(), None);
        recent.add(&Received::Missed);
        recent.add(&Received::Missed);
        let (id, line) = reader.next().await.expect("the log is open");
        assert_eq!((id.as_str(), line), ("5e55-2", MessageLine::missed()));
        let (id, line) =
            recent.read("cache".to_owned(), Some(&id)).next().await.expect("the log is open");
        assert_eq!((id.as_str(), line), ("5e55-3", MessageLine::missed()));
    }

    #[tokio::test]
    async fn unknown_position_starts_with_missed() {
        let recent = Arc::new(MessageLog::new("5e55".to_owned()));
        for _ in 0..=MAX_ENTRIES {
            recent.add(&Received::Missed);
        }
        for known in ["start", "5e55-0", "5e55-999999", "0123-5", "nonsense"] {
            let mut reader = recent.read("cache".to_owned(), Some(known));
            let (_, line) = reader.next().await.expect("the log is open");
            assert_eq!(line, MessageLine::missed(), "{known}");
        }
    }
}
