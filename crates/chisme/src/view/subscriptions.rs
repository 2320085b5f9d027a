//! Per-subscriber message queues, so that a slow subscriber does not delay the others.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use chisme_proto::Received;
use tokio::sync::Notify;

/// The maximum number of messages that wait for a reader. It gets one `Missed` in place of further ones.
const QUEUE_CAPACITY: usize = 1_024;

/// All readers of a node.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    readers: Vec<Weak<Reader>>,
    has_ended: bool,
}

/// One reader. Without a topic, it follows all.
#[derive(Debug)]
pub(crate) struct Reader {
    topic: Option<Box<str>>,
    queue: Mutex<Queue>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Received>,
    has_ended: bool,
}

impl Subscriptions {
    pub(crate) fn subscribe(&self, topic: Option<&str>) -> Arc<Reader> {
        let mut state = lock(&self.0);
        let queue = Mutex::new(Queue { has_ended: state.has_ended, ..Queue::default() });
        let changed = Notify::new();
        let reader = Arc::new(Reader { topic: topic.map(Into::into), queue, changed });
        state.readers.retain(|reader| reader.strong_count() > 0);
        state.readers.push(Arc::downgrade(&reader));
        reader
    }

    /// Gives a message to the readers of its topic. If some are missing, their topics are unknown, so all readers hear of it.
    pub(crate) fn deliver(&self, received: &Received) {
        let state = lock(&self.0);
        for reader in state.readers.iter().filter_map(Weak::upgrade) {
            let follows = match (&reader.topic, received) {
                (Some(topic), Received::Message(message)) => **topic == *message.topic,
                _ => true,
            };
            if follows {
                lock(&reader.queue).add(received);
                reader.changed.notify_one();
            }
        }
    }

    /// Ends all streams, when the readers have read what waits.
    fn end(&self) {
        let mut state = lock(&self.0);
        state.has_ended = true;
        for reader in state.readers.iter().filter_map(Weak::upgrade) {
            lock(&reader.queue).has_ended = true;
            reader.changed.notify_one();
        }
    }
}

/// The end of the node ends all streams.
#[derive(Debug)]
pub(crate) struct Deliverer(pub(crate) Arc<Subscriptions>);

impl Drop for Deliverer {
    fn drop(&mut self) {
        self.0.end();
    }
}

impl Reader {
    pub(crate) async fn next(&self) -> Option<Received> {
        loop {
            {
                let mut queue = lock(&self.queue);
                if let Some(received) = queue.waiting.pop_front() {
                    return Some(received);
                }
                if queue.has_ended {
                    return None;
                }
            }
            self.changed.notified().await;
        }
    }
}

impl Queue {
    fn add(&mut self, received: &Received) {
        if matches!(received, Received::Message(_)) && self.waiting.len() < QUEUE_CAPACITY {
            self.waiting.push_back(received.clone());
        } else if self.waiting.back() != Some(&Received::Missed) {
            self.waiting.push_back(Received::Missed);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unread_missed_in_a_row_become_one() {
        let subscriptions = Subscriptions::default();
        let reader = subscriptions.subscribe(Some("cache"));
        subscriptions.deliver(&Received::Missed);
        subscriptions.deliver(&Received::Missed);
        assert_eq!(reader.next().await, Some(Received::Missed));
        // The reader may have filled its cache again.
        subscriptions.deliver(&Received::Missed);
        subscriptions.end();
        assert_eq!(reader.next().await, Some(Received::Missed));
        assert_eq!(reader.next().await, None);
    }
}
