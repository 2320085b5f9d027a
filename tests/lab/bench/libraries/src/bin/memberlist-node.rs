//! A service that embeds the crate memberlist, and only follows the membership. It uses the LAN
//! profile unless flags choose another or tune its timers.

use std::net::SocketAddr;
use std::time::Duration;

use libraries::{EventPrinter, flag};
use memberlist::Options;
use memberlist::delegate::{CompositeDelegate, Delegate, EventKind, SubscribleEventDelegate};
use memberlist::net::NetTransportOptions;
use memberlist::proto::{EncryptionAlgorithm, MaybeResolvedAddress, SecretKey};
use memberlist::tokio::{TokioSocketAddrResolver, TokioTcpMemberlist};
use memberlist::transport::NodeId;

/// A benchmark-only key. Encryption is enabled because memberlist relies on it for authentication.
const KEY: [u8; 32] = [b'k'; 32];

const REJOIN_INTERVAL: Duration = Duration::from_secs(1);

type Node<D> = TokioTcpMemberlist<NodeId, TokioSocketAddrResolver, D>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let mut transport = NetTransportOptions::new(flag("--name")?.parse::<NodeId>()?);
    transport.add_bind_address(flag("--bind")?.parse()?);
    let (sender, events) = SubscribleEventDelegate::unbounded();
    let delegate = CompositeDelegate::new().with_event_delegate(sender);
    let node = Node::with_delegate(delegate, transport, options()?).await?;
    tokio::spawn(stay_joined(node, flag("--connect")?.parse()?));

    let mut printer = EventPrinter::default();
    loop {
        let event = events.recv().await?;
        let name = event.node_state().id().as_str();
        match event.kind() {
            EventKind::Join => printer.up(name),
            EventKind::Leave => printer.down(name),
            _ => {}
        }
    }
}

fn options() -> anyhow::Result<Options> {
    let is_local = flag("--profile").is_ok_and(|profile| profile == "local");
    let profile = if is_local { Options::local() } else { Options::lan() };
    let mut options = profile
        .with_primary_key(SecretKey::Aes256(KEY))
        .with_encryption_algo(EncryptionAlgorithm::NoPadding)
        .with_gossip_verify_incoming(true)
        .with_gossip_verify_outgoing(true);
    if let Ok(multiplier) = flag("--suspicion-mult") {
        options = options.with_suspicion_mult(multiplier.parse()?);
    }
    if let Ok(multiplier) = flag("--suspicion-max-mult") {
        options = options.with_suspicion_max_timeout_mult(multiplier.parse()?);
    }
    if let Ok(count) = flag("--indirect-checks") {
        options = options.with_indirect_checks(count.parse()?);
    }
    if let Ok(millis) = flag("--gossip-ms") {
        options = options.with_gossip_interval(Duration::from_millis(millis.parse()?));
    }
    if let Ok(millis) = flag("--probe-ms") {
        let interval = Duration::from_millis(millis.parse()?);
        options = options.with_probe_interval(interval).with_probe_timeout(interval / 2);
    }
    if let Ok(millis) = flag("--tcp-timeout-ms") {
        // After an unanswered probe, memberlist waits this long for a ping over TCP.
        options = options.with_timeout(Duration::from_millis(millis.parse()?));
    }
    if let Ok(is_enabled) = flag("--tcp-pings") {
        options = options.with_disable_reliable_pings(!is_enabled.parse::<bool>()?);
    }
    Ok(options)
}

/// Joins through the seed whenever it is not a live member, because memberlist leaves it to the
/// application to reconnect after a partition.
async fn stay_joined<D>(node: Node<D>, seed: SocketAddr)
where
    D: Delegate<Id = NodeId, Address = SocketAddr>,
{
    let mut ticks = tokio::time::interval(REJOIN_INTERVAL);
    loop {
        ticks.tick().await;
        let members = node.online_members().await;
        if members.iter().any(|member| *member.address() == seed) {
            continue;
        }
        // An attempt that began during the partition must not delay the next one.
        let attempt = node.join(MaybeResolvedAddress::resolved(seed));
        _ = tokio::time::timeout(REJOIN_INTERVAL, attempt).await;
    }
}
