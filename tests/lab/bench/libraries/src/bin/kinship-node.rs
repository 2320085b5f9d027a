//! A service that embeds kinship with its LAN profile, and only follows the membership. Optional
//! flags tune its timers.

use std::time::Duration;

use kinship::{Cluster, Config, Event, Key};
use libraries::{EventPrinter, flag};

/// A benchmark-only key. Encryption is enabled because kinship relies on it for authentication.
const KEY: &str = "a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=";

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let mut config = Config::lan()
        .with_name(flag("--name")?)
        .with_keys([Key::from_base64(KEY)?])
        .with_bind(flag("--bind")?.parse()?)
        .with_seeds([flag("--connect")?.parse()?]);
    if let Ok(multiplier) = flag("--suspicion-mult") {
        config = config.with_suspicion_mult(multiplier.parse()?);
    }
    if let Ok(multiplier) = flag("--suspicion-max-mult") {
        config = config.with_suspicion_max_mult(multiplier.parse()?);
    }
    if let Ok(count) = flag("--indirect-checks") {
        config = config.with_indirect_checks(count.parse()?);
    }
    if let Ok(millis) = flag("--gossip-ms") {
        config = config.with_gossip_interval(Duration::from_millis(millis.parse()?));
    }
    if let Ok(millis) = flag("--probe-ms") {
        let interval = Duration::from_millis(millis.parse()?);
        config = config.with_probe_interval(interval).with_probe_timeout(interval / 2);
    }
    if let Ok(millis) = flag("--reconnect-ms") {
        // kinship forgets dead members after 30 s, so a longer partition heals through the seeds.
        let interval = Duration::from_millis(millis.parse()?);
        config = config.with_reconnect_interval(interval).with_rejoin_interval(interval);
        // An attempt that began during the partition must not delay the next one.
        config = config.with_tcp_timeout(interval).with_tcp_header_timeout(interval);
    }
    let cluster = Cluster::start(config).await?;
    let mut events = cluster.events();
    let mut printer = EventPrinter::default();
    for member in cluster.members().iter() {
        printer.up(&member.name);
    }
    while let Some(event) = events.recv().await {
        match event {
            Event::MemberJoined(member) | Event::MemberRecovered(member) => {
                printer.up(&member.name);
            }
            Event::MemberDead(member) | Event::MemberLeft(member) => printer.down(&member.name),
            Event::EventsLost(count) => anyhow::bail!("{count} events were lost"),
            _ => {}
        }
    }
    Ok(())
}
