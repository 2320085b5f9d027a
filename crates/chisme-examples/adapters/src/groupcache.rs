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

use async_trait::async_trait;
use chisme::Cluster;
use groupcache::{GroupcachePeer, ServiceDiscovery};

/// The running instances of a service on other nodes.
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
        for instance in self.cluster.running_instances(&self.service) {
            // Skip the local instance, which groupcache already knows.
            if !instance.member.is_local {
                peers.extend(instance.addr().map(GroupcachePeer::from));
            }
        }
        Ok(peers)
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
