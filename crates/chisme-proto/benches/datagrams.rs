//! Measures the cost of a datagram: `cargo bench -p chisme-proto`.
//!
//! Every datagram is sealed and opened, so a bare HMAC of the same size serves as a baseline.

use std::hint::black_box;
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{
    ClusterName, Command, Config, Contact, Cookie, Encryption, Endpoints, Identity, Input, Instant,
    KeyRing, Node, NodeName, Output, RequestId, Session, StretchedCookie,
};
use divan::Bencher;
use ring::hmac;

fn main() {
    divan::main();
}

fn keys() -> KeyRing {
    let cookie = Cookie::new(&"5a".repeat(32)).expect("valid");
    KeyRing::new(&StretchedCookie::stretch(&cookie), &ClusterName::default())
}

/// Measures the HMAC alone, at the sizes of a Ping, a small broadcast and the largest datagram.
#[divan::bench(args = [90, 250, 1_232])]
fn bare_hmac(bencher: Bencher<'_, '_>, len: usize) {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &[7; 32]);
    let bytes = vec![7; len];
    bencher.bench(|| hmac::sign(&key, black_box(&bytes)));
}

/// Measures rejecting a datagram that matches none of the node's keys.
#[divan::bench(args = [90, 250, 1_232])]
fn unknown_key(bencher: Bencher<'_, '_>, len: usize) {
    let mut pair = Pair::joined();
    let (bytes, from, now) = (vec![7; len], SocketAddr::from(([10, 9, 9, 9], 1)), pair.now);
    let node = &mut pair.nodes[0].1;
    bencher.bench_local(|| node.handle_input(Input::Datagram { from, bytes: &bytes }, now));
}

/// Measures a full probe round trip between two nodes, including sealing and opening both
/// datagrams. The nodes' seed timers also fire, and occasionally add a datagram.
#[divan::bench(sample_count = 1_000, args = ["plain", "encrypted"])]
fn ping_and_ack(bencher: Bencher<'_, '_>, kind: &str) {
    let mut pair = Pair::joined();
    for (_, node) in &mut pair.nodes {
        let encryption = if kind == "encrypted" { Encryption::On } else { Encryption::Off };
        node.handle_input(Input::Command(Command::Encrypt(encryption)), pair.now);
    }
    bencher.bench_local(|| {
        let before = pair.carried;
        pair.run_for(PROBE_PERIOD);
        assert!(pair.carried >= before + 2, "a probe and its answer");
    });
}

/// Measures adding `members` members at once, as when a joining node receives the member list.
#[divan::bench(sample_count = 20, args = [1_000, 10_000])]
fn learn_members(bencher: Bencher<'_, '_>, members: u16) {
    let mut pair = Pair::joined();
    let (now, node) = (pair.now, &mut pair.nodes[0].1);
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
            session: Session::new(1_735_689_600_000, 1),
            endpoints: Endpoints::one(SocketAddr::from(([10, 1, high, low], 4747))),
        }
    };
    (0..members).map(member).collect()
}

const PROBE_PERIOD: Duration = Duration::from_secs(1);

/// Two nodes under virtual time, on a network without loss or latency.
struct Pair {
    nodes: [(SocketAddr, Node); 2],
    now: Instant,
    carried: u64,
}

impl Pair {
    /// Returns two nodes that have formed a cluster. Only the first node probes regularly.
    fn joined() -> Self {
        let node = |n: u8, probe_period| {
            let addr = SocketAddr::from(([10, 0, 0, n], 4747));
            let mut config = Config::new(keys());
            config.detector.probe_period = probe_period;
            let identity = Identity {
                name: NodeName::parse(&format!("n{n}@host")).expect("valid"),
                session: Session::new(1_735_689_600_000, n.into()),
                endpoints: Endpoints::one(addr),
            };
            (addr, Node::new(config, identity, [n; 32], Instant::default()).expect("valid"))
        };
        let nodes = [node(1, PROBE_PERIOD), node(2, Duration::from_secs(3_600))];
        let mut pair = Self { nodes, now: Instant::default(), carried: 0 };
        let contact = Contact { addr: pair.nodes[1].0, wanted_name: None };
        let connect = Command::Connect { request: RequestId(1), contacts: vec![contact] };
        pair.nodes[0].1.handle_input(Input::Command(connect), pair.now);
        pair.run_for(Duration::from_secs(300));
        for (_, node) in &pair.nodes {
            assert_eq!(node.status().live, 2);
        }
        pair
    }

    fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        loop {
            while self.carry() {}
            let due = |(_, node): &(SocketAddr, Node)| node.poll_timeout();
            let [first, second] = self.nodes.each_ref().map(due);
            let Some(next) = first.into_iter().chain(second).min().filter(|&next| next <= end)
            else {
                break;
            };
            self.now = next;
            for (_, node) in &mut self.nodes {
                if node.poll_timeout() == Some(next) {
                    node.handle_input(Input::Timeout, next);
                }
            }
        }
        self.now = end;
    }

    /// Delivers all pending datagrams. Returns false if neither node had any output.
    fn carry(&mut self) -> bool {
        let mut any = false;
        for n in 0..2 {
            let from = self.nodes[n].0;
            while let Some(output) = self.nodes[n].1.poll_output() {
                any = true;
                if let Output::Transmit { to, bytes, .. } = output {
                    self.carried += 1;
                    assert_eq!(to, self.nodes[1 - n].0);
                    let datagram = Input::Datagram { from, bytes: &bytes };
                    self.nodes[1 - n].1.handle_input(datagram, self.now);
                }
            }
        }
        any
    }
}
