//! A singleton job that runs on one of three nodes. [`Cluster::candidacy`] elects the node, and the
//! store uses the term as a fencing token to reject a leader that was replaced while it was
//! suspended.
//!
//! Run it in three terminals, and suspend the leader with Ctrl-Z for five seconds. Another node
//! takes over. When the old leader resumes, it notices that it has lost its majority, or else the
//! store rejects its token.
//!
//! ```text
//! export CHISME_COOKIE=$(cat ~/.chisme.cookie)    # `cargo run -- cookie` creates this file
//! cargo run -p chisme-examples --example singleton -- /tmp/store a@127.0.0.1
//! cargo run -p chisme-examples --example singleton -- /tmp/store b@127.0.0.1 127.0.0.1:4747
//! cargo run -p chisme-examples --example singleton -- /tmp/store c@127.0.0.1 127.0.0.1:4747
//! ```

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use chisme::{Cluster, Cookie, Quorum, shutdown_signal};

const MAX_CANDIDATES: usize = 3;

/// The protected store: a file that holds the highest fencing token and the result of the job. In a
/// database, this would be a row that is locked in a transaction.
struct Store(File);

impl Store {
    fn open(path: &Path) -> anyhow::Result<Self> {
        let options =
            File::options().read(true).write(true).create(true).truncate(false).open(path);
        Ok(Self(options.with_context(|| path.display().to_string())?))
    }

    /// Applies `change` to the stored token and work counter, under an exclusive file lock.
    fn locked<T>(
        &mut self,
        change: impl FnOnce(&mut [u64; 2]) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.0.lock()?;
        let result = (|| {
            let mut text = String::new();
            self.0.rewind()?;
            self.0.read_to_string(&mut text)?;
            let mut numbers = text.split_whitespace().map_while(|number| number.parse().ok());
            let mut values = [numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)];
            let result = change(&mut values)?;
            self.0.rewind()?;
            write!(self.0, "{:020} {:020}", values[0], values[1])?;
            Ok(result)
        })();
        self.0.unlock()?;
        result
    }

    /// Does one unit of work. Fails if the store has already seen a higher fencing token.
    fn work(&mut self, token: u64) -> anyhow::Result<u64> {
        self.locked(|[highest, done]| {
            ensure!(token >= *highest, "token {token} is outdated: the store has seen {highest}");
            *highest = token;
            *done += 1;
            Ok(*done)
        })
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let asked_to_end = shutdown_signal();
    let mut args = std::env::args().skip(1);
    let path = args.next().context("usage: singleton STORE NAME@HOST [SEED...]")?;
    let name = args.next().context("missing the node name")?;
    let cookie = Cookie::new(&std::env::var("CHISME_COOKIE").context("set CHISME_COOKIE")?)?;
    let mut builder = Cluster::builder(&name).cookie(cookie);
    for seed in args {
        builder = builder.seed(&seed);
    }
    run(builder.start().await?, Path::new(&path), asked_to_end, |line| println!("{line}")).await
}

/// Runs the service until `end` completes. `tests/library` calls this function under simulated
/// partitions.
pub async fn run(
    cluster: Cluster,
    store: &Path,
    end: impl Future<Output = ()>,
    mut say: impl FnMut(String),
) -> anyhow::Result<()> {
    let mut store = Store::open(store)?;
    tokio::select! {
        biased;
        () = end => {}
        result = work(&cluster, &mut store, &mut say) => result?,
    }
    cluster.leave().await;
    Ok(())
}

/// Runs the job whenever this node is the leader.
async fn work(
    cluster: &Cluster,
    store: &mut Store,
    say: &mut impl FnMut(String),
) -> anyhow::Result<()> {
    let name = cluster.name();
    let candidacy = cluster.candidacy("job", Quorum::majority_of(MAX_CANDIDATES)).await?;
    loop {
        let leader = candidacy.elected().await?;
        let token = leader.term().get();
        let why = loop {
            if !leader.is_held() {
                break "it is not the leader any more".to_owned();
            }
            // If the process freezes here and loses its lease, only the fencing token protects the
            // store.
            match store.work(token) {
                Ok(done) => say(format!("{name} has done piece {done}, with token {token}")),
                Err(error) => break error.to_string(),
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        };
        say(format!("{name} stops: {why}"));
    }
}
