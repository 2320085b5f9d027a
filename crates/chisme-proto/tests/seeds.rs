//! Tests which seeds a node dials and in what order, and that a named seed matches only that node.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{Command, Contact, Input, Node, SeedPort, Sibling};

use crate::network::Network;
use crate::network::setup::{addr, contact, name};

#[test]
fn lone_node_dials_all_seeds_in_turn() {
    let seeds: Vec<Contact> = (10..50).map(contact).collect();
    let mut net = Network::default();
    net.start(1);
    let mut counts = Vec::new();
    for _ in 0..5 {
        net.input(1, Input::SeedsResolved(seeds.clone()));
        let dialled: BTreeSet<_> = net.sent.iter().map(|datagram| datagram.to).collect();
        assert!((10..14).all(|n| dialled.contains(&addr(n))), "{dialled:?}");
        counts.push(dialled.len());
    }
    // Each round dials more seeds, until all 40 have been tried.
    assert!(counts.starts_with(&[8, 12, 20]) && counts.ends_with(&[40]), "{counts:?}");
}

fn sees(node: &Node, n: u8) -> bool {
    node.members().iter().any(|member| member.name == name(n) && member.state.is_up())
}

#[test]
fn named_seed_is_reached_through_its_sibling() {
    let elsewhere = SocketAddr::from(([10, 0, 0, 2], 4761));
    let seed = |n: u8| vec![Contact::named(addr(2), name(n))];
    let mut net = Network::default();
    net.start(1);
    net.start(2);
    net.start_with(3, |setup| setup.bind(elsewhere));
    net.input(1, Input::SeedsResolved(seed(3)));
    net.deliver_all();
    assert!(!sees(net.node(1), 2), "a node with another name is not joined");
    assert!(!sees(net.node(1), 3));

    let siblings = Command::SetSiblings(vec![Sibling { name: name(3), port: 4761 }]);
    net.command(2, siblings);
    net.input(1, Input::SeedsResolved(seed(3)));
    net.deliver_all();
    assert!(sees(net.node(1), 3), "the sibling names the port of n3");
}

#[test]
fn closed_ports_do_not_delay_the_untried_seeds() {
    let mut net = Network::default();
    net.start(1);
    net.start(109);
    net.input(1, Input::SeedsResolved((10..110).map(contact).collect()));
    for batch in [10..18, 18..26, 26..42, 42..74] {
        net.run_for(Duration::from_millis(510));
        for n in batch {
            net.input(1, Input::SeedProbed { addr: addr(n), port: SeedPort::Closed });
        }
    }
    assert!(sees(net.node(1), 109));
}

#[test]
fn untried_seeds_are_dialled_without_another_lookup_until_one_answers() {
    let seeds: Vec<Contact> = (10..110).map(contact).collect();
    let mut net = Network::default();
    net.start(1);
    net.start(35);
    net.input(35, Input::SeedsResolved(Vec::new()));
    net.input(1, Input::SeedsResolved(seeds));
    net.run_for(Duration::from_secs(3));
    assert!(sees(net.node(1), 35));
    assert!(net.sent.iter().all(|datagram| datagram.to != addr(42)), "a fourth batch was dialled");
}
