//! A chitchat node that takes the same flags and prints the same events as `chisme agent`, so that
//! the benchmarks can measure both in the same way.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context;
use chitchat::transport::UdpTransport;
use chitchat::{ChitchatConfig, ChitchatId, FailureDetectorConfig, ProtocolVersion, spawn_chitchat};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let (mut name, mut bind, mut seeds) = (None, None, Vec::new());
    let mut gossip_interval = Duration::from_secs(1);
    let mut detector = FailureDetectorConfig::default();
    let mut args = std::env::args().skip(2); // Skip the program name and `agent`.
    while let (Some(flag), Some(value)) = (args.next(), args.next()) {
        match flag.as_str() {
            "--name" => name = Some(value),
            "--bind" => bind = Some(value.parse::<SocketAddr>()?),
            "--connect" if value != "none" => seeds.push(value),
            "--gossip-ms" => {
                gossip_interval = Duration::from_millis(value.parse()?);
                detector.initial_interval = gossip_interval;
            }
            "--phi" => detector.phi_threshold = value.parse()?,
            _ => {}
        }
    }
    let (name, addr) = (name.context("--name is missing")?, bind.context("--bind is missing")?);
    // Use the start time as the generation, which must increase with each restart.
    let started = u64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(name.clone(), started, addr),
        cluster_id: "measure".to_owned(),
        gossip_interval,
        listen_addr: addr,
        seed_nodes: seeds,
        failure_detector_config: detector,
        marked_for_deletion_grace_period: Duration::from_mins(15),
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: ProtocolVersion::V1,
    };
    let node = spawn_chitchat(config, Vec::new(), &UdpTransport).await?;
    let mut live = node.with_chitchat(|chitchat| chitchat.live_nodes_watcher()).await;
    let print = |event: &str, peer: &str, n: usize| {
        let t = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        println!(r#"{{"t":{t},"node":"{name}","event":"{event}","peer":"{peer}","n":{n}}}"#);
    };
    print("ready", "", 1);
    let mut before = BTreeSet::new();
    loop {
        let ids = live.borrow_and_update().keys().map(|id| id.node_id.to_string()).collect();
        let mut now: BTreeSet<String> = ids;
        now.remove(&name);
        for gone in before.difference(&now) {
            print("down", gone, now.len() + 1);
        }
        for new in now.difference(&before) {
            print("up", new, now.len() + 1);
        }
        before = now;
        live.changed().await?;
    }
}
