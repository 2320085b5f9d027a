//! Divides 64 shards among the nodes that run this program, by [`chisme::select::ranked`]: each shard has an owner and
//! a replica on another node.
//!
//! Nodes that see the same members choose the same owner for each shard. When a node joins or
//! leaves, only its own shards move. While the views of two nodes differ, both may believe that
//! they own a shard: membership is not a lock.
//!
//! ```text
//! CHISME_COOKIE=a-long-shared-secret cargo run -p chisme --example shard_owner -- a@127.0.0.1
//! CHISME_COOKIE=a-long-shared-secret cargo run -p chisme --example shard_owner -- b@127.0.0.1 127.0.0.1:4747
//! ```

use std::collections::BTreeSet;
use std::pin::pin;

use anyhow::Context;
use chisme::{Cluster, Cookie, Instance, Service, select, shutdown_signal};

const SHARDS: u64 = 64;

/// The service that the owners of shards register. Nothing listens on its port in this example.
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

/// Runs the service until `end`. `tests/testkit` calls this function under simulated partitions.
pub(crate) async fn run(
    cluster: Cluster,
    end: impl Future<Output = ()>,
    mut say: impl FnMut(String),
) -> anyhow::Result<()> {
    let mut end = pin!(end);
    let _registered = cluster.register(Service::new(SERVICE, PORT)).await?;

    let mut owned = BTreeSet::new();
    let mut owners = cluster.watch(SERVICE);
    loop {
        tokio::select! {
            biased;
            () = &mut end => break,
            found = owners.next() => match found {
                Some(owners) => owned = rebalance(&owners, owned, &mut say),
                None => return Ok(()),
            },
        }
    }
    cluster.leave().await;
    Ok(())
}

/// Returns the shards that this node owns, and says which ones it has gained and lost.
fn rebalance(
    owners: &[Instance],
    before: BTreeSet<u64>,
    say: &mut impl FnMut(String),
) -> BTreeSet<u64> {
    // The first owns the shard, the second has a copy.
    let has = |shard: &u64, place: usize| {
        let ranked = select::ranked(owners, shard.to_be_bytes());
        ranked.get(place).is_some_and(|instance| instance.member.is_local)
    };
    let now: BTreeSet<u64> = (0..SHARDS).filter(|shard| has(shard, 0)).collect();
    if now != before {
        let gained: Vec<_> = now.difference(&before).collect();
        let lost: Vec<_> = before.difference(&now).collect();
        let copies = (0..SHARDS).filter(|shard| has(shard, 1)).count();
        let (owners, owned) = (owners.len(), now.len());
        say(format!(
            "{owners} nodes: {owned} shards and {copies} copies here, +{gained:?} -{lost:?}"
        ));
    }
    now
}
