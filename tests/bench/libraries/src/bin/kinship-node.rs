//! A service that embeds kinship with its LAN profile, and only follows the membership.

use kinship::{Cluster, Config, Key};
use libraries::{EventPrinter, flag};

/// A benchmark-only key. Encryption is enabled because kinship relies on it for authentication.
const KEY: &str = "a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=";

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let config = Config::lan()
        .with_name(flag("--name")?)
        .with_keys([Key::from_base64(KEY)?])
        .with_bind(flag("--bind")?.parse()?)
        .with_seeds([flag("--connect")?.parse()?]);
    let cluster = Cluster::start(config).await?;
    let mut events = cluster.events();
    let mut printer = EventPrinter::default();
    loop {
        printer.update(cluster.members().iter().map(|member| member.name.clone()).collect());
        if events.recv().await.is_none() {
            return Ok(());
        }
    }
}
