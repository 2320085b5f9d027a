//! Adapters for crates that have a service discovery trait. Each file is self-contained.

pub mod groupcache;
pub mod pingora;
pub mod socketioxide;

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use chisme::{Cluster, Cookie, Service};

    /// Starts two nodes that register `service` on ports 9001 and 9002, and waits until each node
    /// sees both instances.
    pub(crate) async fn two_nodes(service: &str) -> [Cluster; 2] {
        let cookie = Cookie::random();
        let first = start("a@h", &cookie, &[], service, 9001).await;
        let seed = first.local_addrs()[0].to_string();
        let second = start("b@h", &cookie, &[seed], service, 9002).await;
        for cluster in [&first, &second] {
            let mut found = cluster.watch(service);
            let both = async { while found.next().await.is_some_and(|found| found.len() < 2) {} };
            tokio::time::timeout(Duration::from_secs(10), both).await.expect("both are known");
        }
        [first, second]
    }

    async fn start(
        name: &str,
        cookie: &Cookie,
        seeds: &[String],
        service: &str,
        port: u16,
    ) -> Cluster {
        let addr = "127.0.0.1:0".parse().expect("an address");
        let mut builder = Cluster::builder(name).cookie(cookie.clone()).bind(addr);
        for seed in seeds {
            builder = builder.seed(seed);
        }
        builder.service(Service::new(service, port)).start().await.expect("the node starts")
    }
}
