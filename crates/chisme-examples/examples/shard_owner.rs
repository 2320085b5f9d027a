//! Distributes 64 shards across up to three nodes, with [`Cluster::own_keys`].
//!
//! When a node joins or leaves, only its own shards move. A node that cannot reach a second node
//! owns no shards, so the minority side of a partition gives its shards up. The `quota` example
//! also moves data.
//!
//! ```text
//! export CHISME_COOKIE=a-long-shared-secret
//! cargo run -p chisme-examples --example shard_owner -- a@127.0.0.1
//! cargo run -p chisme-examples --example shard_owner -- b@127.0.0.1 127.0.0.1:4747
//! ```

use std::collections::BTreeSet;
use std::pin::pin;

use anyhow::Context;
use chisme::{Cluster, Cookie, Owners, Quorum, Service, shutdown_signal};

const SHARDS: u64 = 64;
const MAX_INSTANCES: usize = 3;

/// The service that shard owners register. Nothing listens on its port in this example.
const SERVICE: &str = "shards";
const PORT: u16 = 8080;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let asked_to_end = shutdown_signal();
    let mut args = std::env::args().skip(1);
    let name = args.next().context("usage: shard_owner NAME@HOST [SEED...]")?;
    let cookie = Cookie::new(&std::env::var("CHISME_COOKIE").context("set CHISME_COOKIE")?)?;
    let mut builder = Cluster::builder(&name).cookie(cookie);
    for seed in args {
        builder = builder.seed(&seed);
    }
    run(builder.start().await?, asked_to_end, |line| println!("{line}")).await
}

/// Runs the service until `end` completes. `tests/library` calls this function under simulated
/// partitions.
pub(crate) async fn run(
    cluster: Cluster,
    end: impl Future<Output = ()>,
    mut say: impl FnMut(String),
) -> anyhow::Result<()> {
    let mut end = pin!(end);
    let mut owners =
        cluster.own_keys(Service::new(SERVICE, PORT), Quorum::majority_of(MAX_INSTANCES)).await?;
    let mut owned = BTreeSet::new();
    loop {
        tokio::select! {
            biased;
            () = &mut end => break,
            changed = owners.changed() => changed?,
        }
        owned = rebalance(&owners, &owned, &mut say);
    }
    cluster.leave().await;
    Ok(())
}

/// Returns the shards that this node owns and reports which ones it has gained and lost.
fn rebalance(
    owners: &Owners,
    before: &BTreeSet<u64>,
    say: &mut impl FnMut(String),
) -> BTreeSet<u64> {
    let now: BTreeSet<u64> = (0..SHARDS).filter(|shard| owners.owns(shard.to_be_bytes())).collect();
    if now != *before {
        let gained: Vec<_> = now.difference(before).collect();
        let lost: Vec<_> = before.difference(&now).collect();
        say(format!("{} shards here, +{gained:?} -{lost:?}", now.len()));
    }
    now
}
