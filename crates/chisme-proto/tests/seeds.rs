//! Tests which seeds a node dials and in what order, and that a named seed matches only that node.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use chisme_proto::{
    ClusterName, Command, Config, Contact, Cookie, Endpoints, Identity, Input, Instant, KeyRing,
    Node, NodeName, Output, Session, Sibling, StretchedCookie,
};

const NOW: Instant = Instant::from_nanos(1);

fn addr(n: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, n], 4747))
}

fn name(n: u8) -> NodeName {
    NodeName::parse(&format!("n{n}@host")).expect("valid")
}

fn node(n: u8, at: SocketAddr, seed: u8) -> Node {
    let cookie = Cookie::new(&"5a".repeat(32)).expect("valid");
    let cluster = ClusterName::default();
    let keys = KeyRing::new(&StretchedCookie::stretch(&cookie), &cluster);
    let identity = Identity {
        name: name(n),
        session: Session::new(1_735_689_600_000, n.into()),
        endpoints: Endpoints::one(at),
    };
    Node::new(Config::new(keys), identity, [seed; 32], NOW).expect("valid")
}

fn drain(node: &mut Node) -> Vec<(SocketAddr, Vec<u8>)> {
    let mut sent = Vec::new();
    while let Some(output) = node.poll_output() {
        if let Output::Transmit { to, bytes, .. } = output {
            sent.push((to, bytes));
        }
    }
    sent
}

#[test]
fn lone_node_dials_all_seeds_in_turn() {
    let seeds: Vec<Contact> =
        (10..50).map(|n| Contact { addr: addr(n), wanted_name: None }).collect();
    let mut node = node(1, addr(1), 1);
    let mut dialled = BTreeSet::new();
    let mut counts = Vec::new();
    for _ in 0..5 {
        node.handle_input(Input::SeedsResolved(seeds.clone()), NOW);
        dialled.extend(drain(&mut node).into_iter().map(|(to, _)| to));
        assert!((10..14).all(|n| dialled.contains(&addr(n))), "{dialled:?}");
        counts.push(dialled.len());
    }
    // Each round dials more seeds, until all 40 have been tried.
    assert!(counts.starts_with(&[8, 12, 20]) && counts.ends_with(&[40]), "{counts:?}");
}

/// Delivers datagrams between the nodes for 20 rounds, which is enough for a handshake.
fn exchange_datagrams(nodes: &mut [(SocketAddr, Node)]) {
    for _ in 0..20 {
        for from in 0..nodes.len() {
            let source = nodes[from].0;
            for (to, bytes) in drain(&mut nodes[from].1) {
                if let Some((_, node)) = nodes.iter_mut().find(|(addr, _)| *addr == to) {
                    node.handle_input(Input::Datagram { from: source, bytes: &bytes }, NOW);
                }
            }
        }
    }
}

fn sees(node: &Node, n: u8) -> bool {
    node.members().iter().any(|member| member.name == name(n) && member.state.is_up())
}

#[test]
fn named_seed_is_reached_through_its_sibling() {
    let elsewhere = SocketAddr::from(([10, 0, 0, 2], 4761));
    let seed = |n: u8| vec![Contact { addr: addr(2), wanted_name: Some(name(n)) }];
    let mut nodes = [
        (addr(1), node(1, addr(1), 1)),
        (addr(2), node(2, addr(2), 2)),
        (elsewhere, node(3, elsewhere, 3)),
    ];
    nodes[0].1.handle_input(Input::SeedsResolved(seed(3)), NOW);
    exchange_datagrams(&mut nodes);
    assert!(!sees(&nodes[0].1, 2), "a node with another name is not joined");
    assert!(!sees(&nodes[0].1, 3));

    let siblings = Command::SetSiblings(vec![Sibling { name: name(3), port: 4761 }]);
    nodes[1].1.handle_input(Input::Command(siblings), NOW);
    nodes[0].1.handle_input(Input::SeedsResolved(seed(3)), NOW);
    exchange_datagrams(&mut nodes);
    assert!(sees(&nodes[0].1, 3), "the sibling names the port of n3");
}
