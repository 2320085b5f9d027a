//! Prints a line whenever another node comes up, fails or leaves. This is the README's program.
//!
//! Run it in two terminals. Then stop one copy with Ctrl-C, or with `kill -9`:
//!
//! ```text
//! export CHISME_COOKIE=$(cat ~/.chisme.cookie)    # `cargo run -- cookie` creates this file
//! cargo run -p chisme-examples --example failure_detection
//! ```

use anyhow::Context;
use chisme::{Cluster, Event};
use std::time::Duration;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let cookie = std::env::var("CHISME_COOKIE").context("set CHISME_COOKIE")?;
    let cluster = Cluster::builder(format!("web-{}", std::process::id())) // a unique name
        .cookie(cookie.parse()?)
        .seed("127.0.0.1") // the first contact; in production, a DNS name
        .start()
        .await?;
    // Wait until this node is a member. If it is refused, this fails with the reason.
    cluster.wait_for_members(1, Duration::from_secs(10)).await?;
    println!("I am {}", cluster.name());

    let (shutdown, node) = (chisme::shutdown_signal(), cluster.clone());
    tokio::spawn(async move {
        shutdown.await; // Ctrl-C or SIGTERM
        node.leave().await;
    });

    let mut events = cluster.events();
    while let Some(event) = events.next().await {
        match event {
            Event::Snapshot(view) => view.others().for_each(|p| println!("{} is up", p.name)),
            Event::Up(peer) => println!("{} is up", peer.name),
            Event::Down(peer) => println!("{} is down", peer.name),
            Event::Left(peer) => println!("{} has left", peer.name),
            _ => {}
        }
    }
    Ok(())
}
