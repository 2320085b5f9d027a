//! The processes of the benchmark in `callers.py`: the `quota` example, and a caller.
//!
//! ```text
//! bench_quota instance NAME@HOST BOUND SEED...    prints TIME OWNED_KEYS HAS_BILLED IS_READY
//! bench_quota caller NAME@HOST SEED...            prints TIME_SENT REQUEST HAS_SUCCEEDED
//! ```
//!
//! Times are Unix seconds, and `OWNED_KEYS` has one bit per key. An instance deadlocks when it
//! reads a line from its standard input.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use anyhow::bail;
use chisme::{Cluster, Cookie, Instance, Owners, select, shutdown_signal};
use chisme_examples::quota::{Database, Quota, SERVICE, call};
use tokio::runtime::Handle;
use tokio::time::interval;

const PORT: u16 = 8080;
const KEYS: u32 = 64;

/// The interval between two requests of each kind, and between two reports of an instance.
const INTERVAL: Duration = Duration::from_millis(10);

#[tokio::main(worker_threads = 2)]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let args: Vec<String> = std::env::args().skip(1).collect();
    match &args[..] {
        [role, name, bound, seeds @ ..] if role == "instance" => {
            run_instance(join(name, seeds).await?, bound.parse()?).await
        }
        [role, name, seeds @ ..] if role == "caller" => run_caller(join(name, seeds).await?).await,
        _ => {
            bail!("usage: bench_quota instance NAME@HOST BOUND SEED... | caller NAME@HOST SEED...")
        }
    }
}

async fn join(name: &str, seeds: &[String]) -> anyhow::Result<Cluster> {
    let mut builder = Cluster::builder(name).cookie(Cookie::new(&"7e57".repeat(16))?);
    for seed in seeds {
        builder = builder.seed(seed);
    }
    Ok(builder.start().await?)
}

async fn run_instance(cluster: Cluster, bound: usize) -> anyhow::Result<()> {
    let shutdown = shutdown_signal();
    let database = Arc::default();
    let quota = Quota::start(cluster, PORT, bound, Arc::clone(&database)).await?;
    tokio::spawn(report(quota.owners.clone(), Arc::clone(&database)));
    let runtime = Handle::current();
    std::thread::spawn(move || deadlock_on_request(&runtime, &database));
    quota.run(shutdown).await
}

async fn report(owners: Owners, database: Arc<Mutex<Database>>) {
    let mut ticks = interval(INTERVAL);
    loop {
        ticks.tick().await;
        let billed = std::mem::take(&mut database.lock().expect("no task panics").billed);
        let mut owned = 0_u64;
        for key in 0..KEYS {
            owned |= u64::from(owners.owns(format!("k{key}"))) << key;
        }
        println!("{:.4} {owned} {} {}", now(), !billed.is_empty(), owners.is_ready());
    }
}

/// Keeps the database locked for good, and lets each worker wait for it.
fn deadlock_on_request(runtime: &Handle, database: &Arc<Mutex<Database>>) {
    if std::io::stdin().lines().next().is_none() {
        return;
    }
    std::mem::forget(database.lock());
    for _ in 0..runtime.metrics().num_workers() {
        let database = Arc::clone(database);
        runtime.spawn(async move { drop(database.lock()) });
    }
}

/// Sends requests without retries. Any instance answers `LIMIT`, and only a key's owner `INC`.
/// `CACHE` goes straight to the instance that `select::owner` chooses, as in a cache.
async fn run_caller(cluster: Cluster) -> anyhow::Result<()> {
    let mut ticks = interval(INTERVAL);
    for key in (0..KEYS).cycle() {
        ticks.tick().await;
        for verb in ["LIMIT", "INC", "CACHE"] {
            tokio::spawn(send(cluster.clone(), verb, key));
        }
    }
    Ok(())
}

async fn send(cluster: Cluster, verb: &str, key: u32) {
    let sent = now();
    let key = format!("k{key}");
    let (addr, request) = if verb == "CACHE" {
        let instances = cluster.running_instances(SERVICE);
        (select::owner(&instances, &key).and_then(Instance::addr), format!("LIMIT {key}"))
    } else {
        let instances = cluster.instances(SERVICE);
        (select::weighted(&instances).and_then(Instance::addr), format!("{verb} {key}"))
    };
    let has_succeeded = match addr {
        Some(addr) => call(addr, &request).await.is_ok(),
        None => false,
    };
    println!("{sent:.4} {verb} {has_succeeded}");
}

fn now() -> f64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64()
}
