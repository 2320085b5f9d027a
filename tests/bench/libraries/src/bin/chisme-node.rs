//! A service that embeds chisme with its default features, and only follows the membership.

use chisme::{Cluster, Cookie};
use libraries::{flag, print_members};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let cluster = Cluster::builder(&flag("--name")?)
        .cookie(Cookie::new(&std::env::var("CHISME_COOKIE")?)?)
        .bind(flag("--bind")?.parse()?)
        .seed(&flag("--connect")?)
        .start()
        .await?;
    let mut events = cluster.events();
    while events.next().await.is_some() {
        print_members(cluster.snapshot().live());
    }
    Ok(())
}
