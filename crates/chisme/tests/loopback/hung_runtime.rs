//! Tests that a service whose runtime hangs or shuts down loses its leadership and keys, while its
//! node keeps voting.

use std::time::Duration;

use chisme::{Cluster, Quorum, Service, testing};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

const QUORUM: Quorum = Quorum::new(3).lease(Duration::from_secs(1));
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns a runtime that makes progress only inside `block_on`.
fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

/// Starts two nodes. The tests' quorum is two out of three, so both nodes must vote.
async fn two_nodes() -> [Cluster; 2] {
    crate::turns::wait_for_turn();
    let builder =
        |name| Cluster::builder(name).cookie(testing::cookie()).bind(([127, 0, 0, 1], 0).into());
    let first = builder("a@h").start().await.expect("start the node");
    let seed = first.local_addrs()[0].to_string();
    [first, builder("b@h").seed(&seed).start().await.expect("start the node")]
}

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, wait).await.expect("the condition holds in time");
}

#[test]
fn leadership_fails_over_when_the_runtime_hangs() {
    let (healthy, hung) = (runtime(), runtime());
    let [a, b] = healthy.block_on(two_nodes());
    let successor = healthy.block_on(a.candidacy("job", QUORUM)).expect("the candidacy is valid");
    let old = hung.block_on(b.lead("job", QUORUM)).expect("two are a majority");

    let new = healthy.block_on(async { timeout(PATIENCE, successor.elected()).await });
    let new = new.expect("the job moves").expect("the node runs");
    assert!(!old.is_held() && new.term() > old.term());
}

#[test]
fn keys_fail_over_when_the_runtime_shuts_down() {
    let (healthy, ending) = (runtime(), runtime());
    let [a, b] = healthy.block_on(two_nodes());
    let carts = Service::new("carts", 1);
    let old = ending.block_on(b.own_keys(carts.clone(), QUORUM)).expect("the service is valid");
    let new = healthy.block_on(a.own_keys(carts, QUORUM)).expect("the service is valid");
    ending.block_on(until(|| (0..64).any(|key| old.owns([key]))));

    drop(ending);
    healthy.block_on(until(|| (0..64).all(|key| new.owns([key]))));
    assert!(!old.has_majority());
}
