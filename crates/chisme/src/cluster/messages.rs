//! Publish/subscribe: broadcasts messages to all members, by topic.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use chisme_proto::{NodeState, PublishError, Received};
use futures_core::Stream;
use tokio::sync::oneshot;

use super::handle::Cluster;
use super::stream_adapter::StreamAdapter;
use crate::driver::Request;
use crate::view::fanout::Reader;
use crate::view::message_queue::MessageQueue;

/// How long a publish waits while too many messages are in flight.
const SLOT_TIMEOUT: Duration = Duration::from_secs(5);

/// # Messages
impl Cluster {
    /// Publishes a message to the subscribers of a topic on all members, including this node.
    ///
    /// Returns when two other members have confirmed the message, or one member after a second, so
    /// that the message outlives this process. Subscribers then receive the message or
    /// [`Received::Missed`]. The book's page "Guarantees" has the exact conditions.
    ///
    /// A [joining](crate::NodeState::Joining) node waits for up to 5 s to meet a member. After
    /// that, the node's own subscribers get the message whether or not a peer confirms it.
    ///
    /// A node without peers returns immediately. It returns `Ok`, although the message may reach no
    /// other node, unless a peer went down within the last minute without having exited.
    ///
    /// A message is limited to 16 KiB, including its topic. Messages are not persisted: use a queue
    /// for work that must not be lost.
    ///
    /// Each message goes to every member. The whole cluster can publish about 400 kB/s; beyond
    /// that, subscribers get [`Received::Missed`].
    ///
    /// Not cancel safe: the message may be delivered anyway.
    ///
    /// ```no_run
    /// # async fn run(cluster: chisme::Cluster) -> Result<(), chisme::PublishError> {
    /// cluster.publish("cache", "user:42").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`PublishError`] if the message is too long, if the node has not joined, if its runtime has
    /// [stalled](crate::Builder::watch_runtime), or if no peer confirms the message within 5 s.
    /// Only in the last case [do any subscribers receive
    /// it](PublishError::may_have_been_delivered). While 64 messages are in flight, a further call
    /// waits for up to 5 s.
    pub async fn publish(&self, topic: &str, data: impl Into<Vec<u8>>) -> Result<(), PublishError> {
        let data = data.into();
        let slot = self.channels().publish_slots.acquire();
        let Some(slot) = self.executor().timeout(SLOT_TIMEOUT, slot).await else {
            let has_stopped = self.state() == NodeState::Stopped;
            return Err(if has_stopped { PublishError::Stopped } else { PublishError::Busy });
        };
        let (answer, result) = oneshot::channel();
        let request = Request::Publish { topic: topic.to_owned(), data, slot, answer };
        self.request(request).await.map_err(|_| PublishError::Stopped)?;
        // If the node stops without answering, it may already have sent the message, so report
        // `NotConfirmed` rather than `Stopped`.
        result.await.unwrap_or(Err(PublishError::NotConfirmed))
    }

    /// Subscribes to a topic. The stream yields the messages that this node receives from now on,
    /// which may include some that were published in the last few seconds.
    ///
    /// The subscriber receives [`Received::Missed`] whenever the node cannot rule out a lost
    /// message, or the subscriber lags 1,024 messages behind. If you maintain a cache, clear it
    /// then. During a partition the cache may be stale; `Missed` is delivered again when the
    /// partition heals.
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
    ///             Received::Missed => cache.clear(),
    ///         }
    ///     }
    /// }
    /// ```
    pub fn subscribe(&self, topic: &str) -> Messages {
        Messages::new(self.channels().subscriptions.subscribe(MessageQueue::new(Some(topic))))
    }

    /// Subscribes to all topics.
    pub fn subscribe_all(&self) -> Messages {
        Messages::new(self.channels().subscriptions.subscribe(MessageQueue::new(None)))
    }
}

/// A stream of messages. Messages from the same sender arrive in order.
///
/// Messages from a new member are held for up to 3 s, until the member is listed with its tags.
#[derive(Debug)]
pub struct Messages(StreamAdapter<Arc<Reader<MessageQueue>>, Received>);

impl Messages {
    fn new(reader: Arc<Reader<MessageQueue>>) -> Self {
        Self(StreamAdapter::new(reader, |reader| {
            Box::pin(async {
                let received = reader.next().await;
                (reader, received)
            })
        }))
    }

    /// Returns the next message, or a notice that messages may have been missed. Returns `None`
    /// after the node has stopped or its last handle was dropped.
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
