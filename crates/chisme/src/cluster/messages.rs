//! Messages to all members, and the readers that follow them. Each reader has a queue of its own, so a slow one delays nobody.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{self, Poll};
use std::time::Duration;

use chisme_proto::{Message, MessageKind, NodeName, PublishError as Refused, Received};
use futures_core::Stream;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::cluster::stream_adapter::Polled;
use crate::driver::Request;
use crate::{Cluster, Stopped};

/// The maximum number of messages that wait for a reader. After that, it gets one `Missed` for each sender.
const MAX_WAITING: usize = 1_024;

/// The maximum number of messages of this node that are under way, and how long a message waits for its turn and the answers.
pub(crate) const MAX_UNDER_WAY: usize = 64;
const PATIENCE: Duration = Duration::from_secs(5);

/// Why [`Cluster::publish`] has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The message exceeds a limit, or too few members have confirmed it. The text says which.
    #[error(transparent)]
    Message(#[from] Refused),
    /// The node has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// Messages to all members.
impl Cluster {
    /// Sends a message to the readers of a topic on all members that are up, this one included. Returns when two other
    /// members have it, or one after a second, so that it survives this process.
    ///
    /// A message may have 16 KiB with its topic. It is not stored: work that must be done belongs in a queue.
    ///
    /// ```no_run
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::PublishError> {
    /// cluster.publish("cache", "user:42").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`PublishError`] if the message is too long, or was not confirmed within 5 s. In the second case some members may have
    /// it. While 64 messages are under way, the next one waits for up to 5 s.
    pub async fn publish(&self, topic: &str, data: impl Into<Vec<u8>>) -> Result<(), PublishError> {
        self.publish_as(MessageKind::Once, topic, data.into()).await
    }

    /// Like [`publish`](Self::publish). The message replaces the latest one of its topic, and later subscribers and newcomers
    /// get it first. It outlives this node, but not the cluster. At most 256 topics have one, each of up to 1,000 bytes, and of
    /// 64 KiB together.
    ///
    /// # Errors
    /// As for [`publish`](Self::publish), or if there are too many topics.
    pub async fn publish_latest(
        &self,
        topic: &str,
        data: impl Into<Vec<u8>>,
    ) -> Result<(), PublishError> {
        self.publish_as(MessageKind::Latest, topic, data.into()).await
    }

    async fn publish_as(
        &self,
        kind: MessageKind,
        topic: &str,
        data: Vec<u8>,
    ) -> Result<(), PublishError> {
        let end = Instant::now() + PATIENCE;
        let turn = timeout_at(end, self.channels().publishing.acquire());
        let _turn = turn.await.map_err(|_| Refused::Busy)?.map_err(|_| Stopped)?;
        let (answer, result) = oneshot::channel();
        self.request(Request::Publish { topic: topic.to_owned(), data, kind, answer }).await?;
        let result = timeout_at(end, result).await.map_err(|_| Refused::NotConfirmed)?;
        Ok(result.map_err(|_| Stopped)??)
    }

    /// Returns the messages of a topic from now on. The latest message comes first, if the topic has one.
    ///
    /// If messages of a member do not arrive, or this reader is 1,024 messages late, it gets [`Received::Missed`] in their
    /// place, some seconds after the loss. So a cache that is cleared then is never wrong:
    ///
    /// ```no_run
    /// use std::collections::HashMap;
    ///
    /// use chisme::{Cluster, Received};
    ///
    /// async fn keep_right(cluster: Cluster, mut cache: HashMap<String, String>) {
    ///     let mut messages = cluster.subscribe("cache");
    ///     while let Some(received) = messages.next().await {
    ///         match received {
    ///             Received::Message(message) => _ = cache.remove(&*message.text()),
    ///             Received::Missed { .. } => cache.clear(),
    ///         }
    ///     }
    /// }
    /// ```
    pub fn subscribe(&self, topic: &str) -> Messages {
        self.channels().subscriptions.subscribe(Some(topic))
    }

    /// Returns the messages of all topics from now on, after the latest one of each topic.
    pub fn subscribe_all(&self) -> Messages {
        self.channels().subscriptions.subscribe(None)
    }
}

/// A stream of messages. The messages of one sender come in order.
#[derive(Debug)]
pub struct Messages(Polled<Arc<Reader>, Received>);

impl Messages {
    /// Returns the next message, or the news that some are missing. None after the node has stopped or its last handle was
    /// dropped.
    ///
    /// Cancel safe.
    pub async fn next(&mut self) -> Option<Received> {
        self.0.next().await
    }
}

impl Stream for Messages {
    type Item = Received;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Option<Received>> {
        self.0.poll_next(cx)
    }
}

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
struct Reader {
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
    fn subscribe(&self, topic: Option<&str>) -> Messages {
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
        Messages(Polled::new(reader, |reader| {
            Box::pin(async {
                let received = reader.next().await;
                (reader, received)
            })
        }))
    }

    /// Gives a message to the readers of its topic. If some are missing, their topics are unknown, so all readers hear of it.
    pub(crate) fn hand_out(&self, received: &Received) {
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
    async fn next(&self) -> Option<Received> {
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
        let is_full = self.waiting.len() >= MAX_WAITING || self.missed.contains(from);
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
        let mut reader = subscriptions.subscribe(Some("cache"));
        for _ in 0..MAX_WAITING {
            subscriptions.hand_out(&missed("a@h"));
        }
        for from in ["b@h", "c@h", "b@h", "c@h"] {
            subscriptions.hand_out(&missed(from));
        }
        for _ in 0..MAX_WAITING {
            assert_eq!(reader.next().await, Some(missed("a@h")));
        }
        assert_eq!(reader.next().await, Some(missed("b@h")));
        subscriptions.hand_out(&missed("b@h"));
        assert_eq!(reader.next().await, Some(missed("c@h")));
        assert_eq!(reader.next().await, Some(missed("b@h")));
        subscriptions.end();
        assert_eq!(reader.next().await, None);
    }
}
