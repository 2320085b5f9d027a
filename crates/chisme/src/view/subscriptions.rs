//! The message queues of subscribers. Each subscriber has its own queue, so a slow one delays nobody.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use chisme_proto::{Message, MessageKind, NodeName, Received};
use tokio::sync::Notify;

/// The maximum number of messages that wait for a reader. After that, it gets one `Missed` for each sender.
const QUEUE_CAPACITY: usize = 1_024;

/// All readers of a node.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    readers: Vec<Weak<Reader>>,
    latest: BTreeMap<Arc<str>, Message>,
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
    /// The senders whose messages found no room. The queue has a `Missed` of each.
    missed: BTreeSet<NodeName>,
    has_ended: bool,
}

impl Subscriptions {
    pub(crate) fn subscribe(&self, topic: Option<&str>) -> Arc<Reader> {
        let mut state = lock(&self.0);
        let mut queue = Queue { has_ended: state.has_ended, ..Queue::default() };
        for (of, message) in &state.latest {
            if topic.is_none_or(|topic| topic == &**of) {
                queue.waiting.push_back(Received::Message(message.clone()));
            }
        }
        let queue = Mutex::new(queue);
        let changed = Notify::new();
        let reader = Arc::new(Reader { topic: topic.map(Into::into), queue, changed });
        state.readers.retain(|reader| reader.strong_count() > 0);
        state.readers.push(Arc::downgrade(&reader));
        reader
    }

    /// Gives a message to the readers of its topic. If some are missing, their topics are unknown, so all readers hear of it.
    pub(crate) fn deliver(&self, received: &Received) {
        let mut state = lock(&self.0);
        let mut topic = None;
        if let Received::Message(message) = received {
            topic = Some(&message.topic);
            if message.kind == MessageKind::Latest {
                state.latest.insert(Arc::clone(&message.topic), message.clone());
            }
        }
        for reader in state.readers.iter().filter_map(Weak::upgrade) {
            let follows = match (&reader.topic, topic) {
                (Some(of), Some(topic)) => **of == **topic,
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
                if let Some(received) = queue.take() {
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
        let from = received.from();
        let is_full = self.waiting.len() >= QUEUE_CAPACITY || self.missed.contains(from);
        if !is_full {
            self.waiting.push_back(received.clone());
            return;
        }
        if let Some(topic) = topic_of_latest(received) {
            // The reader needs it. It takes the place of the one before it, so at most one of each topic waits.
            self.waiting.retain(|other| topic_of_latest(other) != Some(topic));
            self.waiting.push_back(received.clone());
            return;
        }
        if self.missed.contains(from) {
            return;
        }
        self.missed.insert(from.clone());
        self.waiting.push_back(Received::Missed { from: from.clone() });
    }

    fn take(&mut self) -> Option<Received> {
        let received = self.waiting.pop_front()?;
        if let Received::Missed { from } = &received {
            self.missed.remove(from);
        }
        Some(received)
    }
}

fn topic_of_latest(received: &Received) -> Option<&str> {
    match received {
        Received::Message(message) if message.kind == MessageKind::Latest => Some(&message.topic),
        _ => None,
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missed(from: &str) -> Received {
        Received::Missed { from: from.parse().expect("a name") }
    }

    #[tokio::test]
    async fn slow_reader_misses_once_for_each_sender() {
        let subscriptions = Subscriptions::default();
        let reader = subscriptions.subscribe(Some("cache"));
        for _ in 0..QUEUE_CAPACITY {
            subscriptions.deliver(&missed("a@h"));
        }
        for from in ["b@h", "c@h", "b@h", "c@h"] {
            subscriptions.deliver(&missed(from));
        }
        for _ in 0..QUEUE_CAPACITY {
            assert_eq!(reader.next().await, Some(missed("a@h")));
        }
        assert_eq!(reader.next().await, Some(missed("b@h")));
        subscriptions.deliver(&missed("b@h"));
        assert_eq!(reader.next().await, Some(missed("c@h")));
        assert_eq!(reader.next().await, Some(missed("b@h")));
        subscriptions.end();
        assert_eq!(reader.next().await, None);
    }
}
