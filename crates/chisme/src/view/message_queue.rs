//! The per-subscriber message queue.

use std::collections::VecDeque;

use chisme_proto::Received;

use super::fanout::Queue;

/// The maximum number of queued messages per reader. Excess messages are replaced by a single
/// `Missed`.
const QUEUE_CAPACITY: usize = 1_024;

#[derive(Debug)]
pub(crate) struct MessageQueue {
    /// The subscribed topic, or `None` for all topics.
    topic: Option<Box<str>>,
    waiting: VecDeque<Received>,
}

impl MessageQueue {
    pub(crate) fn new(topic: Option<&str>) -> Self {
        Self { topic: topic.map(Into::into), waiting: VecDeque::new() }
    }
}

impl Queue for MessageQueue {
    type Item = Received;

    /// Filters messages by topic. `Missed` goes to every reader, because the topics of lost
    /// messages are unknown.
    fn push(&mut self, received: &Received) -> bool {
        if let (Some(topic), Received::Message(message)) = (&self.topic, received)
            && **topic != *message.topic
        {
            return false;
        }
        if matches!(received, Received::Message(_)) && self.waiting.len() < QUEUE_CAPACITY {
            self.waiting.push_back(received.clone());
        } else if self.waiting.back() != Some(&Received::Missed) {
            self.waiting.push_back(Received::Missed);
        }
        true
    }

    fn pop(&mut self) -> Option<Received> {
        self.waiting.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::super::fanout;
    use super::*;

    #[tokio::test]
    async fn consecutive_unread_missed_are_coalesced() {
        let (sender, readers) = fanout::channel();
        let reader = readers.subscribe(MessageQueue::new(Some("cache")));
        sender.send(&Received::Missed);
        sender.send(&Received::Missed);
        assert_eq!(reader.next().await, Some(Received::Missed));
        // Once the reader has consumed a `Missed`, the next one must be delivered too, because it
        // reports a new loss.
        sender.send(&Received::Missed);
        drop(sender);
        assert_eq!(reader.next().await, Some(Received::Missed));
        assert_eq!(reader.next().await, None);
    }
}
