//! Distributed cache invalidation: several nodes cache values from a shared store.
//!
//! A node that changes a value publishes an invalidation message, and a node that may have missed
//! messages clears its cache. During a partition, a cache may be stale.
//!
//! Run it in three terminals, and suspend one process with Ctrl-Z for twenty seconds. It catches up
//! when you resume it.
//!
//! ```text
//! export CHISME_COOKIE=$(cat ~/.chisme.cookie)    # `cargo run -- cookie` creates this file
//! cargo run -p chisme-examples --example cache -- /tmp/values a@127.0.0.1
//! cargo run -p chisme-examples --example cache -- /tmp/values b@127.0.0.1 127.0.0.1:4747
//! cargo run -p chisme-examples --example cache -- /tmp/values c@127.0.0.1 127.0.0.1:4747
//! ```

use std::collections::HashMap;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;
use std::{fs, io};

use anyhow::Context;
use chisme::{Cluster, Cookie, Received, shutdown_signal};

/// A stand-in for a slow database: a directory with one file per value.
pub struct Store(pub PathBuf);

impl Store {
    fn read(&self, key: &str) -> io::Result<String> {
        fs::read_to_string(self.0.join(key))
    }

    fn write(&self, key: &str, value: &str) -> io::Result<()> {
        // Write to a temporary file and rename it so that readers never see a partial value.
        let new = self.0.join(format!(".{key}"));
        fs::write(&new, value)?;
        fs::rename(new, self.0.join(key))
    }

    fn keys(&self) -> io::Result<Vec<String>> {
        let mut keys = Vec::new();
        for file in fs::read_dir(&self.0)? {
            keys.push(file?.file_name().to_string_lossy().into_owned());
        }
        keys.retain(|key| !key.starts_with('.'));
        Ok(keys)
    }
}

/// Reads all values through the cache. Returns how many of them are outdated.
fn read_all(cache: &mut HashMap<String, String>, store: &Store) -> io::Result<usize> {
    let mut outdated = 0;
    for key in store.keys()? {
        let present = store.read(&key)?;
        // A real service would read the store only on a cache miss.
        let cached = cache.entry(key).or_insert_with(|| present.clone());
        outdated += usize::from(*cached != present);
    }
    Ok(outdated)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // Install the signal handlers first so that a signal during startup does not kill the process.
    let asked_to_end = shutdown_signal();
    let mut args = std::env::args().skip(1);
    let folder = args.next().context("usage: cache FOLDER NAME@HOST [SEED...]")?;
    let name = args.next().context("missing the node name")?;
    let cookie = Cookie::new(&std::env::var("CHISME_COOKIE").context("set CHISME_COOKIE")?)?;
    fs::create_dir_all(&folder)?;
    let store = Store(folder.into());
    let mut builder = Cluster::builder(&name).cookie(cookie);
    for seed in args {
        builder = builder.seed(&seed);
    }
    run(builder.start().await?, store, asked_to_end, |line| println!("{line}")).await
}

/// Runs the service until `end` completes. `tests/library` calls this function under simulated
/// partitions.
pub async fn run(
    cluster: Cluster,
    store: Store,
    end: impl Future<Output = ()>,
    mut say: impl FnMut(String),
) -> anyhow::Result<()> {
    let mut end = pin!(end);
    let name = cluster.name().as_str();
    // Subscribe before caching anything so that no invalidation is missed.
    let mut changes = cluster.subscribe("cache");
    let mut cache = HashMap::new();
    let mut second = tokio::time::interval(Duration::from_secs(1));
    let mut number = 0;
    loop {
        tokio::select! {
            biased;
            () = &mut end => break,
            change = changes.next() => match change {
                None => break,
                Some(Received::Message(message)) => _ = cache.remove(&*message.text()),
                Some(Received::Missed) => {
                    say(format!("{name} clears its cache: messages may be missing"));
                    cache.clear();
                }
            },
            _ = second.tick() => {
                let outdated = read_all(&mut cache, &store)?;
                say(format!("{name} has {} values, {outdated} outdated", cache.len()));
                number += 1;
                store.write(name, &format!("{number}"))?;
                if let Err(error) = cluster.publish("cache", name).await {
                    say(format!("{name}: {error}"));
                }
            }
        }
    }
    cluster.leave().await;
    Ok(())
}
