//! Publishes messages to all members, and subscribes to topics.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use chisme_proto::{PublishError, Received};
use futures_core::Stream;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::handle::Cluster;
use super::stream_adapter::StreamAdapter;
use crate::driver::Request;
use crate::view::subscriptions::Reader;

/// The maximum number of messages of this node that are in flight.
pub(super) const MAX_IN_FLIGHT: usize = 64;

/// How long a message waits for its turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(5);

/// Messages to all members.
impl Cluster {
    /// Sends a message to the readers of a topic on all members, this one included. Returns when two other members have it,
    /// or one after a second, so that it survives this process. Every reader then gets the message, or [`Received::Missed`].
    ///
    /// While the node is [joining](crate::NodeState::Joining), the call waits for up to 5 s. A node that is the
    /// [first](crate::NodeState::First), or whose peers have all ended, delivers to its own readers and returns at once.
    ///
    /// A message may have 16 KiB with its topic. It is not stored: work that must be done belongs in a queue.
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
    /// [`PublishError`] if the message is too long, if the node has not joined or is cut off, or if no member has confirmed
    /// the message within 5 s. Only in the last case [some readers may get it](PublishError::may_have_been_delivered).
    /// While 64 messages are in flight, the next one waits for up to 5 s.
    pub async fn publish(&self, topic: &str, data: impl Into<Vec<u8>>) -> Result<(), PublishError> {
        let data = data.into();
        let turn = timeout(TURN_TIMEOUT, self.channels().publishing.acquire()).await;
        let _turn = turn.map_err(|_| PublishError::Busy)?.map_err(|_| PublishError::Stopped)?;
        let (answer, result) = oneshot::channel();
        let request = Request::Publish { topic: topic.to_owned(), data, answer };
        self.request(request).await.map_err(|_| PublishError::Stopped)?;
        // The node has ended without an answer, so it may have sent the message.
        result.await.unwrap_or(Err(PublishError::NotConfirmed))
    }

    /// Returns the messages of a topic from now on.
    ///
    /// The reader gets [`Received::Missed`] whenever its node cannot show that it has every message, and if it is 1,024
    /// messages behind. Clear a cache then. While a partition lasts, the cache may be stale; `Missed` comes again when the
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
        Messages::new(self.channels().subscriptions.subscribe(Some(topic)))
    }

    /// Returns the messages of all topics from now on.
    pub fn subscribe_all(&self) -> Messages {
        Messages::new(self.channels().subscriptions.subscribe(None))
    }
}

/// A stream of messages. The messages of one sender come in order.
#[derive(Debug)]
pub struct Messages(StreamAdapter<Arc<Reader>, Received>);

impl Messages {
    fn new(reader: Arc<Reader>) -> Self {
        Self(StreamAdapter::new(reader, |reader| {
            Box::pin(async {
                let received = reader.next().await;
                (reader, received)
            })
        }))
    }

    /// Returns the next message, or a notice that some may be missing. None after the node has stopped or its last handle was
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
