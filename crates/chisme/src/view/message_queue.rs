//! The messages that wait for one subscriber.

use std::collections::VecDeque;

use chisme_proto::Received;

use super::fanout::Queue;

/// The maximum number of messages that wait for a reader. It gets one `Missed` in place of further
/// ones.
const QUEUE_CAPACITY: usize = 1_024;

#[derive(Debug)]
pub(crate) struct MessageQueue {
    /// Without a topic, the reader follows all topics.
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

    /// The topics of missing messages are unknown, so every reader gets `Missed`.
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
    async fn unread_missed_in_a_row_become_one() {
        let (sender, readers) = fanout::channel();
        let reader = readers.subscribe(MessageQueue::new(Some("cache")));
        sender.send(&Received::Missed);
        sender.send(&Received::Missed);
        assert_eq!(reader.next().await, Some(Received::Missed));
        // The reader may have filled its cache again.
        sender.send(&Received::Missed);
        drop(sender);
        assert_eq!(reader.next().await, Some(Received::Missed));
        assert_eq!(reader.next().await, None);
    }
}
