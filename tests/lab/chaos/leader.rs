//! A candidate in a leader election, for the chaos test.
//!
//! Usage: `chaos_leader NAME NODES BIND SEED...`, with the cookie in `CHISME_COOKIE`.
//!
//! While it is the leader, the program checks its lease 40 times a second and prints `yes BEFORE
//! AFTER`, with the monotonic time in seconds before and after the check. It prints `no` when it
//! loses leadership.

use std::time::Duration;

use anyhow::Context;
use chisme::{Cluster, Cookie, Quorum, shutdown_signal};

const INTERVAL: Duration = Duration::from_millis(25);

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let shutdown = shutdown_signal();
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
    tokio::select! {
        () = shutdown => {}
        result = report_terms(&cluster, nodes) => result?,
    }
    cluster.leave().await;
    Ok(())
}

async fn report_terms(cluster: &Cluster, nodes: usize) -> anyhow::Result<()> {
    let candidacy = cluster.candidacy("job", Quorum::majority_of(nodes)).await?;
    loop {
        let leader = candidacy.elected().await?;
        loop {
            let before = monotonic_seconds();
            if !leader.is_held() {
                break;
            }
            println!("yes {before:.6} {:.6}", monotonic_seconds());
            tokio::time::sleep(INTERVAL).await;
        }
        println!("no");
    }
}

/// Reads the system-wide monotonic clock because an `Instant` cannot be compared across processes.
#[cfg(unix)]
fn monotonic_seconds() -> f64 {
    use rustix::time::{ClockId, clock_gettime};

    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec as f64 + now.tv_nsec as f64 / 1e9
}

/// A stub so that the library's examples compile on Windows.
#[cfg(not(unix))]
fn monotonic_seconds() -> f64 {
    unimplemented!("the chaos test runs only on Linux")
}
