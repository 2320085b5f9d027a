//! A service that embeds kinship with its LAN profile, and only follows the membership.

use kinship::{Cluster, Config, Key};
use libraries::{flag, print_members};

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
    print_members(cluster.members().len());
    while events.recv().await.is_some() {
        print_members(cluster.members().len());
    }
    Ok(())
}
