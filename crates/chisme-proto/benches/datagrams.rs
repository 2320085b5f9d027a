//! Measures the cost of a datagram: `cargo bench -p chisme-proto`.
//!
//! Every datagram is sealed and opened, so a bare HMAC of the same size serves as a baseline.

#[path = "../tests/network/mod.rs"]
mod network;

use std::hint::black_box;
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{Command, Endpoints, Identity, Input, NodeName, variants};
use divan::Bencher;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use network::Network;
use network::setup::secs;

fn main() {
    divan::main();
}

/// Measures the HMAC alone, at the sizes of a Ping, a small broadcast and the largest datagram.
#[divan::bench(args = [90, 250, 1_232])]
fn bare_hmac(bencher: Bencher<'_, '_>, len: usize) {
    let key = Hmac::<Sha256>::new_from_slice(&[7; 32]).expect("any length is valid");
    let bytes = vec![7; len];
    bencher.bench(|| key.clone().chain_update(black_box(&bytes)).finalize());
}

/// Measures the cost of rejecting a datagram that matches none of the node's keys.
#[divan::bench(args = [90, 250, 1_232])]
fn unknown_key(bencher: Bencher<'_, '_>, len: usize) {
    let mut pair = joined_pair();
    let (bytes, from, now) = (vec![7; len], SocketAddr::from(([10, 9, 9, 9], 1)), pair.now);
    let node = pair.node_mut(1);
    bencher.bench_local(|| node.handle_input(Input::Datagram { from, bytes: &bytes }, now));
}

/// Measures a full probe round trip between two nodes, including sealing and opening both
/// datagrams. The nodes' seed timers also fire, and occasionally add a datagram.
#[divan::bench(sample_count = 1_000)]
fn ping_and_ack(bencher: Bencher<'_, '_>) {
    let mut pair = joined_pair();
    bencher.bench_local(|| {
        pair.sent.clear();
        pair.run_for(PROBE_PERIOD);
        assert!(pair.sent.len() >= 2, "a probe and its answer");
    });
}

/// Measures the cost of adding many members at once, as when a joining node receives the member
/// list.
#[divan::bench(sample_count = 20, args = [1_000, 10_000])]
fn learn_members(bencher: Bencher<'_, '_>, members: u16) {
    let mut pair = joined_pair();
    let (now, node) = (pair.now, pair.node_mut(1));
    let mut session = 0;
    bencher.bench_local(|| {
        session += 1;
        node.handle_input(Input::Command(Command::Assume(assumed(members, session))), now);
    });
}

fn assumed(members: u16, session: u64) -> Vec<Identity> {
    let member = |n: u16| {
        let [high, low] = n.to_be_bytes();
        Identity {
            name: NodeName::parse(&format!("m{session}-{n}@host")).expect("valid"),
            session: variants::session(1_735_689_600_000, 1),
            endpoints: Endpoints::one(SocketAddr::from(([10, 1, high, low], 4747))),
        }
    };
    (0..members).map(member).collect()
}

const PROBE_PERIOD: Duration = Duration::from_secs(1);

/// Returns two nodes that have formed a cluster. Only node 1 probes regularly.
fn joined_pair() -> Network {
    let mut net = Network::default();
    net.start_with(1, |setup| setup.config.detector.probe_period = PROBE_PERIOD);
    net.start_with(2, |setup| setup.config.detector.probe_period = secs(3_600));
    net.connect(1, 2);
    net.run_for(secs(300));
    assert!(net.nodes().all(|(_, node)| node.status().live == 2));
    net
}
