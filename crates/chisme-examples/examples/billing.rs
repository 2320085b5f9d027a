//! Registers a service, finds its other instances, and assigns each customer to one of them.
//!
//! Run it in two terminals. Each prints the owner of each customer whenever the instances change,
//! until Ctrl-C:
//!
//! ```text
//! export CHISME_COOKIE=$(cat ~/.chisme.cookie)    # `cargo run -- cookie` creates this file
//! cargo run -p chisme-examples --example billing -- bill-1@127.0.0.1 8001
//! cargo run -p chisme-examples --example billing -- bill-2@127.0.0.1 8002 127.0.0.1:4747
//! ```

use std::pin::pin;

use anyhow::Context;
use chisme::{Cluster, Cookie, Service, ServiceStatus, select, shutdown_signal};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let asked_to_end = shutdown_signal();
    let mut args = std::env::args().skip(1);
    let name = args.next().context("usage: billing NAME@HOST PORT [SEED...]")?;
    let port: u16 = args.next().context("missing the service port")?.parse()?;
    let cookie = Cookie::new(&std::env::var("CHISME_COOKIE").context("set CHISME_COOKIE")?)?;
    let mut builder = Cluster::builder(&name).cookie(cookie).tag("zone", "eu-1");
    for seed in args {
        builder = builder.seed(&seed);
    }
    run(builder.start().await?, port, asked_to_end, |line| println!("{line}")).await
}

/// Runs the service until `end` completes. `tests/library` calls this function under simulated
/// partitions.
pub async fn run(
    cluster: Cluster,
    port: u16,
    end: impl Future<Output = ()>,
    mut say: impl FnMut(String),
) -> anyhow::Result<()> {
    let mut end = pin!(end);
    // Register as `Starting` so that peers see the service but do not use it yet.
    let billing =
        Service::new("billing", port).with_version("2.3").with_status(ServiceStatus::Starting);
    let registered = cluster.register(billing).await?;
    // A real service would open its port and fill its caches here.
    registered.set_status(ServiceStatus::Running).await?;

    let mut instances = cluster.watch_running("billing");
    loop {
        tokio::select! {
            biased;
            () = &mut end => break,
            found = instances.next() => {
                let Some(found) = found else { break };
                for customer in ["ada", "grace", "barbara"] {
                    let owner = select::owner(&found, customer);
                    let owner = owner.map(|instance| instance.member.name.as_str());
                    say(format!("{customer} belongs to {}", owner.unwrap_or("nobody")));
                }
            }
        }
    }
    // Draining tells peers to stop sending new work. A real service would then finish the work in
    // progress.
    registered.drain().await?;
    drop(registered);
    cluster.leave().await;
    Ok(())
}
