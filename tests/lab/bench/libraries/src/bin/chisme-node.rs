//! A service that embeds chisme with its default features, and only follows the membership.

use std::time::Duration;

use chisme::{Cluster, Cookie, Event};
use libraries::{EventPrinter, flag};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let mut builder = Cluster::builder(flag("--name")?)
        .cookie(Cookie::new(&std::env::var("CHISME_COOKIE")?)?)
        .bind(flag("--bind")?.parse()?)
        .seed(&flag("--connect")?);
    if let Ok(millis) = flag("--down-after-ms") {
        builder = builder.down_after(Duration::from_millis(millis.parse()?));
    }
    let cluster = builder.start().await?;
    let mut events = cluster.events();
    let mut printer = EventPrinter::default();
    while let Some(event) = events.next().await {
        match event {
            Event::Snapshot(snapshot) => {
                for member in snapshot.members() {
                    printer.up(member.name.as_str());
                }
            }
            Event::Up(member) => printer.up(member.name.as_str()),
            Event::Down(member) | Event::Left(member) => printer.down(member.name.as_str()),
            Event::Lagged(count) => anyhow::bail!("{count} events were lost"),
            _ => {}
        }
    }
    Ok(())
}
