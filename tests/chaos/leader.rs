//! A node that follows the leader election rule of the example `singleton`, for the chaos test.
//!
//! Usage: `chaos_leader NAME NODES BIND SEED...`, with the cookie in `CHISME_COOKIE`.
//!
//! It evaluates the rule 40 times a second. While it leads, it prints `yes BEFORE AFTER` each
//! time: the monotonic clock, in seconds, before and after the evaluation. When it stops leading,
//! it prints `no`.

use std::pin::pin;
use std::time::Duration;

use anyhow::Context;
use chisme::{Cluster, Cookie, Service, shutdown_signal};
use rustix::time::{ClockId, clock_gettime};

#[expect(dead_code, reason = "only the function that decides is used")]
#[path = "../../crates/chisme/examples/singleton.rs"]
mod singleton;

const INTERVAL: Duration = Duration::from_millis(25);

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let mut shutdown = pin!(shutdown_signal());
    let mut args = std::env::args().skip(1);
    let name = args.next().context("usage: chaos_leader NAME NODES BIND SEED...")?;
    let nodes = args.next().context("NODES is missing")?.parse()?;
    let bind = args.next().context("BIND is missing")?.parse()?;
    let cookie = Cookie::new(&std::env::var("CHISME_COOKIE").context("set CHISME_COOKIE")?)?;

    let mut builder = Cluster::builder(&name).cookie(cookie).bind(bind);
    for seed in args {
        builder = builder.seed(&seed);
    }
    let cluster = builder.start().await?;
    let _registration = cluster.register(Service::new(singleton::JOB, 0)).await?;
    let majority = cluster.majority_of(nodes).await?;

    let mut was_leader = false;
    while tokio::time::timeout(INTERVAL, &mut shutdown).await.is_err() {
        let before = monotonic_seconds();
        let is_leader = singleton::may_lead(&cluster.snapshot(), majority.holds());
        let after = monotonic_seconds();
        if is_leader {
            println!("yes {before:.6} {after:.6}");
        } else if was_leader {
            println!("no");
        }
        was_leader = is_leader;
    }
    cluster.leave().await;
    Ok(())
}

/// Reads the clock that all processes share. An `Instant` cannot be compared between processes.
fn monotonic_seconds() -> f64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec as f64 + now.tv_nsec as f64 / 1e9
}
