//! Service discovery for Pingora: a load balancer's backends are the instances of a service.
//!
//! ```ignore
//! let backends = Backends::new(Box::new(Instances { cluster, service: "web".to_owned() }));
//! let mut balancer = LoadBalancer::<RoundRobin>::from_backends(backends);
//! balancer.update_frequency = Some(Duration::from_secs(1)); // lookups are in memory
//! ```

use std::collections::{BTreeSet, HashMap};

use async_trait::async_trait;
use chisme::Cluster;
use pingora_error::Result;
use pingora_load_balancing::Backend;
use pingora_load_balancing::discovery::ServiceDiscovery;

/// The instances of a service that should get requests.
pub struct Instances {
    pub cluster: Cluster,
    pub service: String,
}

#[async_trait]
impl ServiceDiscovery for Instances {
    async fn discover(&self) -> Result<(BTreeSet<Backend>, HashMap<u64, bool>)> {
        let mut backends = BTreeSet::new();
        for instance in self.cluster.instances(&self.service) {
            if let Some(addr) = instance.addr() {
                let weight = usize::from(instance.service.weight());
                backends.insert(Backend::new_with_weight(&addr.to_string(), weight)?);
            }
        }
        Ok((backends, HashMap::new()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chisme::{Cookie, Service};
    use pingora_load_balancing::selection::RoundRobin;
    use pingora_load_balancing::{Backends, LoadBalancer};

    use super::*;

    #[tokio::test]
    async fn load_balancer_selects_running_instance() {
        let addr = "127.0.0.1:0".parse().expect("an address");
        let builder = Cluster::builder("a@h").cookie(Cookie::random()).bind(addr);
        let cluster = builder.start().await.expect("the node starts");
        let web = cluster.register(Service::new("web", 8080)).await.expect("a valid service");
        let second = Duration::from_secs(1);
        cluster.wait_for_services(&["web"], second).await.expect("the service is running");

        let instances = Instances { cluster: cluster.clone(), service: "web".to_owned() };
        let balancer =
            LoadBalancer::<RoundRobin>::from_backends(Backends::new(Box::new(instances)));
        balancer.update().await.expect("backends");
        let selected = balancer.select(b"", 8).expect("a backend");
        assert_eq!(selected.addr.to_string(), "127.0.0.1:8080");

        web.drain().await.expect("the service is registered");
        balancer.update().await.expect("backends");
        assert!(balancer.select(b"", 8).is_none());
    }
}
