//! Publishes messages to all members, and subscribes to topics.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use chisme_proto::{MessageKind, PublishError as Refused, Received};
use futures_core::Stream;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::handle::{Cluster, Stopped};
use super::stream_adapter::StreamAdapter;
use crate::driver::Request;
use crate::view::subscriptions::Reader;

/// The maximum number of messages of this node that are in flight.
pub(super) const MAX_IN_FLIGHT: usize = 64;

/// How long a message waits for its turn and for its acknowledgements.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);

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
        let end = Instant::now() + PUBLISH_TIMEOUT;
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
        Messages::new(self.channels().subscriptions.subscribe(Some(topic)))
    }

    /// Returns the messages of all topics from now on, after the latest one of each topic.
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

    /// Returns the next message, or a notice that some are missing. None after the node has stopped or its last handle was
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
