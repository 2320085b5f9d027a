//! A custom seed source: the contacts come from the output of a command, one `ip:port` per line.
//!
//! ```text
//! export CHISME_COOKIE=$(cat ~/.chisme.cookie)    # `cargo run -- cookie` creates this file
//! cargo run -p chisme-examples --example custom_seed_source -- n1@10.0.0.7 'consul ...'
//! ```

use chisme::seed::{Contact, SeedError, SeedFuture, SeedSource};
use chisme::{Cluster, Cookie};

/// Runs a shell command for each seed lookup.
pub struct Command(pub String);

impl SeedSource for Command {
    fn name(&self) -> String {
        format!("`{}`", self.0)
    }

    fn contacts(&self) -> SeedFuture<'_> {
        Box::pin(async {
            // The node drops this future after five seconds, and `kill_on_drop` then kills the
            // shell.
            let mut shell = tokio::process::Command::new("sh");
            let ran = shell.args(["-c", &self.0]).kill_on_drop(true).output().await;
            let out = ran.map_err(|error| SeedError::Other(error.to_string()))?;
            let text = String::from_utf8_lossy(&out.stdout);
            let addrs =
                text.lines().filter_map(|line| line.trim().parse::<std::net::SocketAddr>().ok());
            Ok(addrs.map(Contact::from).collect())
        })
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let asked_to_end = chisme::shutdown_signal();
    let mut args = std::env::args().skip(1);
    let name = args.next().unwrap_or_else(|| "n1@127.0.0.1".to_owned());
    let command = args.next().unwrap_or_else(|| "echo 127.0.0.1:4747".to_owned());
    let cluster = Cluster::builder(&name)
        .cookie(Cookie::new(&std::env::var("CHISME_COOKIE")?)?)
        .seed_source(Command(command))
        .start()
        .await?;
    run(cluster, asked_to_end, |line| println!("{line}")).await;
    Ok(())
}

/// Reports all events until `end` completes. `tests/library` calls this function on a simulated
/// network.
pub async fn run(
    cluster: Cluster,
    end: impl Future<Output = ()> + Send + 'static,
    mut say: impl FnMut(String),
) {
    let node = cluster.clone();
    tokio::spawn(async move {
        end.await;
        node.leave().await; // ends the event stream below
    });
    let mut events = cluster.events();
    while let Some(event) = events.next().await {
        say(format!("{event:?}"));
    }
}
