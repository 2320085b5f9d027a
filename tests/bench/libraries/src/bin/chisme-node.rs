//! A service that embeds chisme with its default features, and only follows the membership.

use std::time::Duration;

use chisme::{Cluster, Cookie};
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
    while events.next().await.is_some() {
        let snapshot = cluster.snapshot();
        printer.update(snapshot.members().iter().map(|member| member.name.to_string()).collect());
    }
    Ok(())
}
