//! Tests that anti-entropy converges despite lost, delayed and duplicated pages.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use chisme_proto::{Command, Endpoints, Identity, Kind, MemberState, Node, NodeName, Session};
use proptest::prelude::{Just, ProptestConfig, Strategy, prop, prop_oneof, proptest};

use crate::network::setup::{addr, millis, name, secs};
use crate::network::{Fate, Network};

const NODES: usize = 4;
/// The number of the last node. In some tests, this node leaves the cluster.
const LEAVER: u8 = NODES as u8 - 1;

fn member(n: usize) -> Identity {
    let host = u8::try_from(n % 250).expect("below 250") + 1;
    let net = u8::try_from(n / 250).expect("few");
    Identity {
        name: NodeName::parse(&format!("n{n}@host")).expect("valid"),
        session: Session::from_u64(n as u64 + 1),
        endpoints: Endpoints::one(SocketAddr::from(([10, 0, net, host], 4747))),
    }
}

/// Returns a member with a name so long that only four such members fit in a page.
fn member_with_long_name(n: usize) -> Identity {
    let name = format!("n{n}-{}@host", "x".repeat(200));
    Identity { name: NodeName::parse(&name).expect("valid"), ..member(n) }
}

/// Returns the names and sessions of all live members, including the node itself.
fn view(node: &Node) -> BTreeSet<(String, u64)> {
    let members = node.members().into_iter().filter(|member| member.state.is_up());
    let all = members.chain([node.local()]);
    all.map(|member| (member.name.to_string(), member.session.to_u64())).collect()
}

fn sees_left(node: &Node, n: u8) -> bool {
    node.member(&name(n)).is_some_and(|member| member.state == MemberState::Left)
}

/// Returns a network of nodes that do not know each other yet.
fn unconnected_nodes() -> Network {
    let mut net = Network::default();
    for n in 0..=LEAVER {
        net.start_with(n, |setup| {
            setup.identity = member(n.into());
            setup.addr = addr(n + 1);
        });
    }
    net
}

fn assume(net: &mut Network, n: u8, members: impl Iterator<Item = Identity>) {
    net.command(n, Command::Assume(members.collect()));
}

/// Advances the clock so that the rate limits recover, then connects node `n` to node `to` to
/// trigger a sync. No timers fire.
fn connect_later(net: &mut Network, n: u8, to: u8) {
    net.skip(millis(300));
    net.connect(n, to);
}

#[test]
fn one_exchange_fills_an_empty_table() {
    let mut net = unconnected_nodes();
    assume(&mut net, 1, (NODES..1_000).map(member));
    net.connect(0, 1);
    assert_eq!(view(net.node(0)).len(), 1_000 - 2, "all but n2 and n3, which did not connect");
    let sent = net.node(1).status().counters.sync_pages_sent;
    assert!(sent > 16, "{sent} pages are more than one window");
}

#[test]
fn pages_of_large_tables_fit_their_datagrams() {
    let mut net = unconnected_nodes();
    assume(&mut net, 0, (NODES..6_000).map(member));
    assume(&mut net, 1, (NODES..6_020).map(member));
    // A debug assertion in the send path catches any oversized datagram.
    net.connect(0, 1);
    // With 512 buckets, each digest is a single byte, so a collision can hide a difference until
    // the next exchange.
    let missing = view(net.node(1)).difference(&view(net.node(0))).count();
    assert!(missing <= 2, "{missing}");
    assert!(net.node(1).status().counters.sync_pages_sent > 4);
}

#[test]
fn rate_limited_sync_continues_later() {
    let mut net = unconnected_nodes();
    assume(&mut net, 1, (NODES..1_000).map(member_with_long_name));
    net.connect(0, 1);
    let first = view(net.node(0)).len();
    assert!((300..800).contains(&first), "{first} members is what the limit of one address holds");
    assert!(net.node(1).status().counters.sync_limited > 0);
    // The rate limit is per address, so a second node syncing at the same time learns of at least
    // as many members.
    net.connect(2, 1);
    assert!(view(net.node(2)).len() >= first, "{} of {first}", view(net.node(2)).len());
    for n in [0, 2, LEAVER] {
        net.stop_timers(n);
    }
    net.run_for(secs(1));
    for late in [0, 2] {
        assert_eq!(view(net.node(late)), view(net.node(1)), "n{late} received the remaining pages");
    }
}

#[test]
fn crash_during_sync_needs_another_exchange() {
    let mut net = unconnected_nodes();
    for n in [1, 2] {
        assume(&mut net, n, (NODES..1_000).map(member));
    }
    let mut pages = 0;
    net.intercept_kind(Kind::Sync, move || {
        pages += 1;
        if pages > 12 { Fate::Lost } else { Fate::Arrives }
    });
    net.connect(0, 1);
    let some = view(net.node(0)).len();
    assert!((50..900).contains(&some), "{some} members before the peer crashed");
    net.heal();
    net.connect(0, 2);
    assert!(view(net.node(0)).is_superset(&view(net.node(2))));
}

#[test]
fn next_sync_completes_a_changed_table() {
    let mut net = unconnected_nodes();
    net.connect(LEAVER, 1);
    assume(&mut net, 1, (NODES..1_000).map(member));
    net.begin_connect(0, 1);
    let mut steps = 0;
    while net.deliver_one() {
        steps += 1;
        if steps == 20 {
            // Change the table mid-sync: add members before and after the current page, and remove
            // one that may already have been sent.
            assume(&mut net, 1, (1_000..1_020).map(member));
            net.command(LEAVER, Command::Leave);
        }
    }
    assert!(steps > 20 && sees_left(net.node(1), LEAVER), "{steps} datagrams");
    assert_ne!(view(net.node(0)), view(net.node(1)), "the table changed after its pages were sent");
    connect_later(&mut net, 0, 1);
    assert_eq!(view(net.node(0)), view(net.node(1)));
}

/// Generates a node number in `first..LEAVER`.
fn a_node(first: usize) -> impl Strategy<Value = u8> {
    (first..usize::from(LEAVER)).prop_map(|n| n as u8)
}

fn a_fate() -> impl Strategy<Value = Fate> {
    prop_oneof![
        2 => Just(Fate::Arrives),
        2 => Just(Fate::Lost),
        1 => Just(Fate::Late),
        1 => Just(Fate::Twice),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Each node starts out knowing a random subset of the members. One member leaves, and some
    /// nodes miss its departure.
    #[test]
    fn tables_converge_despite_lost_pages(
        known in prop::collection::vec(prop::collection::vec(a_node(0), 0..3), 0..900),
        met_by_leaver in prop::collection::vec(a_node(0), 0..4),
        exchanges in prop::collection::vec((a_node(0), a_node(1)), 1..12),
        leaves_after in 0_usize..12,
        fates in prop::collection::vec(a_fate(), 1..200),
    ) {
        let mut net = unconnected_nodes();
        let mut all: BTreeSet<usize> = (0..LEAVER.into()).collect();
        for at in 0..LEAVER {
            let known_here = (NODES..).zip(&known).filter(|(_, nodes)| nodes.contains(&at));
            let known_here: Vec<usize> = known_here.map(|(n, _)| n).collect();
            all.extend(&known_here);
            assume(&mut net, at, known_here.into_iter().map(member));
        }
        let mut fates = fates.into_iter().cycle();
        net.intercept_kind(Kind::Sync, move || fates.next().expect("a cycle never ends"));
        for by in met_by_leaver {
            all.insert(LEAVER.into());
            connect_later(&mut net, LEAVER, by);
        }
        for (number, (from, by)) in exchanges.into_iter().enumerate() {
            if number == leaves_after {
                net.command(LEAVER, Command::Leave);
            }
            connect_later(&mut net, from, (from + by) % LEAVER);
        }
        // Once the loss stops, a few exchanges must be enough to converge.
        net.heal();
        for (from, to) in [(0, 1), (1, 2), (0, 1), (0, 2), (1, 2)] {
            connect_later(&mut net, from, to);
        }
        if (0..LEAVER).any(|n| sees_left(net.node(n), LEAVER)) {
            all.remove(&usize::from(LEAVER));
        }
        let all: BTreeSet<(String, u64)> = all.into_iter().map(|n| {
            let member = member(n);
            (member.name.to_string(), member.session.to_u64())
        }).collect();
        for node in (0..LEAVER).map(|n| net.node(n)) {
            let missing: Vec<_> = all.difference(&view(node)).cloned().collect();
            assert!(missing.is_empty(), "{} misses {missing:?}", node.name());
            assert_eq!(view(node), all);
        }
    }
}
