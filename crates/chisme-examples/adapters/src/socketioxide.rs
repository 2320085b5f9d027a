//! A Socketioxide adapter: chat rooms span all servers of a service, without Redis.
//!
//! ```ignore
//! let _registered = cluster.register(Service::new("chat", 3000)).await?;
//! let driver = ClusterDriver::new(cluster, "chat");
//! let adapter = RedisAdapterCtr::new_with_driver(driver, RedisAdapterConfig::default());
//! let (layer, io) =
//!     SocketIo::builder().with_adapter::<CustomRedisAdapter<_, _>>(adapter).build_layer();
//! ```

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use chisme::{Cluster, Messages, PublishError, Received};
use socketioxide_redis::drivers::{ChanItem, Driver, MessageStream};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

/// Carries Socketioxide's server-to-server traffic over chisme's publish/subscribe, with one topic
/// per channel.
#[derive(Clone)]
pub struct ClusterDriver {
    cluster: Cluster,
    service: String,
    readers: Arc<Mutex<HashMap<String, AbortHandle>>>,
}

impl ClusterDriver {
    pub fn new(cluster: Cluster, service: &str) -> Self {
        Self { cluster, service: service.to_owned(), readers: Arc::default() }
    }

    fn replace_reader(&self, channel: String, reader: Option<AbortHandle>) {
        let mut readers = self.readers.lock().unwrap_or_else(PoisonError::into_inner);
        let old = match reader {
            Some(reader) => readers.insert(channel, reader),
            None => readers.remove(&channel),
        };
        if let Some(old) = old {
            old.abort();
        }
    }
}

impl Driver for ClusterDriver {
    type Error = PublishError;

    async fn publish(&self, channel: String, value: Vec<u8>) -> Result<(), PublishError> {
        self.cluster.publish(&channel, value).await
    }

    async fn subscribe(
        &self,
        channel: String,
        size: usize,
    ) -> Result<MessageStream<ChanItem>, PublishError> {
        let (sender, receiver) = mpsc::channel(size.max(1));
        let reader = tokio::spawn(forward(self.cluster.subscribe(&channel), sender));
        self.replace_reader(channel, Some(reader.abort_handle()));
        Ok(MessageStream::new(receiver))
    }

    async fn unsubscribe(&self, channel: String) -> Result<(), PublishError> {
        self.replace_reader(channel, None);
        Ok(())
    }

    /// Returns the number of servers that are expected to answer a broadcast request.
    async fn num_serv(&self, _: &str) -> Result<u16, PublishError> {
        let servers = self.cluster.running_instances(&self.service).len();
        Ok(u16::try_from(servers).unwrap_or(u16::MAX))
    }
}

async fn forward(mut messages: Messages, sender: mpsc::Sender<ChanItem>) {
    while let Some(received) = messages.next().await {
        // Ignore `Missed`, because Socketioxide cannot report lost messages. A chat that needs
        // every message would reload from its database here.
        if let Received::Message(message) = received
            && sender.send((message.topic.to_string(), message.data.to_vec())).await.is_err()
        {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use socketioxide::SocketIo;
    use socketioxide::adapter::Emitter;
    use socketioxide::extract::SocketRef;
    use socketioxide_redis::{CustomRedisAdapter, RedisAdapterConfig, RedisAdapterCtr};

    use super::*;
    use crate::tests::two_nodes;

    type Adapter = CustomRedisAdapter<Emitter, ClusterDriver>;

    async fn server(cluster: Cluster) -> SocketIo<Adapter> {
        let driver = ClusterDriver::new(cluster, "chat");
        let adapter = RedisAdapterCtr::new_with_driver(driver, RedisAdapterConfig::default());
        let (_, io) = SocketIo::builder().with_adapter::<Adapter>(adapter).build_svc();
        io.ns("/", async |socket: SocketRef<Adapter>| socket.join("room"))
            .await
            .expect("the adapter starts");
        io
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn room_spans_two_servers() {
        let [first, second] = two_nodes("chat").await;
        let (here, there) = (server(first).await, server(second).await);
        let (_sender, mut received) = there.new_dummy_sock("/", ()).await;
        received.recv().await.expect("the socket is connected");
        here.to("room").emit("said", "hello").await.expect("the other server has it");
        let packet = tokio::time::timeout(Duration::from_secs(5), received.recv()).await;
        let packet = format!("{:?}", packet.expect("in time").expect("the socket is connected"));
        assert!(packet.contains("said") && packet.contains("hello"), "{packet}");
    }
}
