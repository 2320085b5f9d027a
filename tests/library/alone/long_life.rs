//! A node's memory does not grow with the number of members and requests that it has seen.
//!
//! This test has a binary of its own, because it measures the heap of the whole process.

use std::alloc::System;

use chisme::{Cluster, Quorum, Service};
use chisme_sim::secs;
use chisme_test::{Network, cookie};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use tokio::time::sleep;

#[global_allocator]
static HEAP: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The hosts of a round's processes. The second process replaces the first before anybody has
/// noticed its failure.
const HOSTS: [&str; 4] = ["rebooting", "rebooting", "leaving", "crashing"];

/// The bytes of a map entry with an integer as its key and its value.
const SMALLEST_ENTRY: usize = 16;

/// Starts a node whose name depends only on its host. New names would slowly fill the 256 lists of
/// the replay windows, so the core's own `long_life` test covers them.
async fn start(network: &Network, service: &str, host: &str) -> Cluster {
    let builder = Cluster::builder(format!("node@{host}")).cookie(cookie()).seed("veteran");
    let builder = builder.forget_after(secs(60)).service(Service::new(service, 80));
    builder.run_on(network.host(host)).start().await.expect("start the node")
}

/// Uses each feature of `node` once, and drops all handles.
async fn use_features(node: &Cluster, peer: &Cluster, name: &str) {
    let _readers = (node.events(), node.watch(name), node.watch_members(), node.subscribe(name));
    let _registration = node.register(Service::new(name, 81)).await.expect("a valid service");
    let _candidacy = node.candidacy(name, Quorum::majority_of(3)).await.expect("a valid job");
    node.ping(peer.name()).await.expect("the peer answers");
    node.connect(peer.name().host()).await.expect("the peer answers");
    node.publish(name, "hello").await.expect("the peer confirms");
}

/// Returns the bytes that a node holds after `rounds` of churn.
async fn memory_after(rounds: usize) -> usize {
    let network = Network::new(1);
    let veteran = start(&network, "veteran", "veteran").await;
    for round in 0..rounds {
        let name = format!("service{round:03}");
        for host in HOSTS {
            let pod = start(&network, &name, host).await;
            pod.wait_for_members(2, secs(10)).await.expect("the pod joins");
            sleep(secs(1)).await;
            use_features(&veteran, &pod, &name).await;
            match host {
                "rebooting" => network.power_off(host),
                "leaving" => pod.leave().await,
                _ => network.kill(host),
            }
        }
        sleep(secs(70)).await;
    }
    assert!(veteran.snapshot().departed().is_empty());
    let with_node = heap_size();
    veteran.stop().await;
    drop(veteran);
    sleep(secs(1)).await;
    with_node - heap_size()
}

fn heap_size() -> usize {
    let stats = HEAP.stats();
    stats.bytes_allocated - stats.bytes_deallocated
}

#[tokio::test(start_paused = true)]
async fn memory_does_not_grow_with_churn() {
    // The first rounds fill the caches of limited size.
    let young = memory_after(12).await;
    let old = memory_after(36).await;
    let per_process = old.saturating_sub(young) / ((36 - 12) * HOSTS.len());
    assert!(per_process < SMALLEST_ENTRY, "from {young} to {old} bytes");
}
