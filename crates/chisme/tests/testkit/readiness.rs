//! Tests how long a node waits for seeds that do not answer before it starts its own cluster.

use chisme::testing::{self, Network};
use chisme::{Builder, Cluster, NotReady};
use chisme_sim::{millis, secs};
use tokio::time::sleep;

/// Returns a builder for a node whose only seed is host `a`.
fn seeded_by_a(network: &Network, host: &str) -> Builder {
    let builder = Cluster::builder(&format!("web@{host}")).cookie(testing::cookie());
    builder.seed("a").run_on(network.host(host))
}

/// Starts a node and asserts that it is not ready just before 8 s. Returns just after 8 s.
async fn start_and_wait_8_s(builder: Builder) -> Cluster {
    let cluster = builder.start().await.expect("start the node");
    sleep(millis(7_950)).await;
    assert_eq!(cluster.readiness(), Err(NotReady::SeedsSilent));
    sleep(millis(100)).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn seed_with_a_closed_port_delays_readiness_by_8_s() {
    for require_seeds in [false, true] {
        let network = Network::new(1);
        let _without_a_node = network.host("a");
        let builder = seeded_by_a(&network, "b").require_seeds(require_seeds);
        assert_eq!(start_and_wait_8_s(builder).await.readiness(), Ok(()), "{require_seeds}");
    }
}

#[tokio::test(start_paused = true)]
async fn silent_seed_delays_readiness_by_8_s_unless_seeds_are_required() {
    let network = Network::new(1);
    let _seed = seeded_by_a(&network, "a").start().await.expect("start the node");
    let _hosts = [network.host("b"), network.host("c"), network.host("d")];
    network.partition_oneway(&["a"], &["b", "c"]);
    let lenient = start_and_wait_8_s(seeded_by_a(&network, "b")).await;
    assert_eq!(lenient.readiness(), Ok(()));

    let strict = start_and_wait_8_s(seeded_by_a(&network, "c").require_seeds(true)).await;
    sleep(secs(120)).await;
    assert_eq!(strict.readiness(), Err(NotReady::SeedsSilent));

    // A connection attempt that is lost must not look like a closed port.
    network.partition(&["a"], &["d"]);
    let unheard = start_and_wait_8_s(seeded_by_a(&network, "d").require_seeds(true)).await;
    assert_eq!(unheard.readiness(), Err(NotReady::SeedsSilent));
}
