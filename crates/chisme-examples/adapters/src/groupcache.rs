//! Service discovery for groupcache: a cache's peers are the other instances of its service.
//!
//! ```ignore
//! let _registered = cluster.register(Service::new("cache", 9000)).await?;
//! // All nodes must know this cache by the same address, so do not use 0.0.0.0.
//! let me = cluster.running_instances("cache")[0].addr().expect("the service has a port");
//! let peers = Peers { cluster, service: "cache".to_owned() };
//! let cache = Groupcache::builder(me.into(), loader).service_discovery(peers).build();
//! ```

use std::collections::HashSet;
use std::error::Error;
use std::time::Duration;

use async_trait::async_trait;
use chisme::{Cluster, select};
use groupcache::{GroupcachePeer, ServiceDiscovery};

/// The running instances of a service on other nodes, except those that are suspected to hang.
pub struct Peers {
    pub cluster: Cluster,
    pub service: String,
}

#[async_trait]
impl ServiceDiscovery for Peers {
    async fn pull_instances(
        &self,
    ) -> Result<HashSet<GroupcachePeer>, Box<dyn Error + Send + Sync>> {
        let mut peers = HashSet::new();
        let running = self.cluster.running_instances(&self.service);
        for instance in select::eligible(&running) {
            // Skip the local instance, which groupcache already knows.
            if !instance.member.is_local {
                peers.extend(instance.addr().map(GroupcachePeer::from));
            }
        }
        Ok(peers)
    }

    /// The list is in memory, so polling is cheap. The default of 10 s would keep a hung peer.
    fn interval(&self) -> Duration {
        Duration::from_millis(500)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::two_nodes;

    #[tokio::test]
    async fn peers_are_the_other_caches() {
        let [cluster, _other] = two_nodes("cache").await;
        let peers = Peers { cluster, service: "cache".to_owned() };
        let other: std::net::SocketAddr = "127.0.0.1:9002".parse().expect("an address");
        let found = peers.pull_instances().await.expect("no error");
        assert_eq!(found, HashSet::from([other.into()]));
    }
}
