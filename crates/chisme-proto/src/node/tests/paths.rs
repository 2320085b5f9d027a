//! Tests path validation with spoofed sources, disappearing proxies and fallback addresses.

use std::net::SocketAddr;

use super::network::setup::{addr, millis, name, secs, session};
use super::network::{Datagram, Fate, Firewall, Network};
use crate::types::Status;
use crate::wire::{Body, Update, write_updates};
use crate::{Command, Endpoints, Event, MemberState, NameHash};

fn path(net: &Network, by: u8, of: u8) -> Option<SocketAddr> {
    net.node(by).members.find(NameHash::of(&name(of))).expect("the member is known").path()
}

fn suspicions(net: &Network) -> usize {
    net.events.iter().filter(|(_, _, event)| matches!(event, Event::Suspect(_))).count()
}

/// Forwards the traffic between nodes 1 and 2 so that node 1 sees node 2 at address 77.
fn proxy(datagram: &mut Datagram) -> Fate {
    if datagram.from == addr(2) && datagram.to == addr(1) {
        datagram.from = addr(77);
    } else if datagram.from == addr(1) && datagram.to == addr(77) {
        datagram.to = addr(2);
    }
    Fate::Arrives
}

/// An attacker rewrites the source address of each datagram that node 2 sends to node 1, using a
/// different victim's address each time.
#[test]
fn spoofed_source_causes_no_amplification() {
    let mut net = Network::joined(4);
    let since = net.sent.len();
    let is_victim = |addr: SocketAddr| addr.ip().to_string().starts_with("10.9.");
    let mut victim = 0_u16;
    net.intercept(move |datagram| {
        if datagram.from == addr(2) && datagram.to == addr(1) {
            victim += 1;
            let [high, low] = victim.to_be_bytes();
            datagram.from = SocketAddr::from(([10, 9, high, low], 4747));
        }
        Fate::Arrives
    });
    net.run_for(secs(60));
    let len = |wanted: &dyn Fn(SocketAddr, SocketAddr) -> bool| {
        let sent = net.sent[since..].iter().filter(|sent| wanted(sent.from, sent.to));
        sent.fold((0, 0), |(count, sum), sent| (count + 1, sum + sent.bytes.len()))
    };
    let (redirected, reflected) = (
        len(&|from, to| from == addr(2) && to == addr(1)),
        len(&|from, to| from == addr(1) && is_victim(to)),
    );
    println!("redirected {redirected:?}, reflected {reflected:?}");
    assert!(redirected.0 > 50 && reflected.1 <= redirected.1, "{redirected:?} {reflected:?}");
    assert_eq!(path(&net, 1, 2), Some(addr(2)));
    assert_eq!(suspicions(&net), 0);
}

/// A proxy forwards the traffic between two members from its own address, and later disappears.
#[test]
fn direct_path_is_restored_after_proxy_disappears() {
    let mut net = Network::joined(4);
    // Block the direct link so that the proxy's address becomes the path.
    net.block(1, 2, Firewall::Drops);
    net.intercept(proxy);
    net.run_for(secs(20));
    assert_eq!(path(&net, 1, 2), Some(addr(77)));
    net.heal();
    net.run_for(secs(20));
    assert_eq!((path(&net, 1, 2), suspicions(&net)), (Some(addr(2)), 0));
    // The proxy must not take over the path while the direct link works.
    net.intercept(proxy);
    net.run_for(secs(20));
    assert_eq!(path(&net, 1, 2), Some(addr(2)));
}

#[test]
fn fallback_address_is_learned_and_survives_a_refutation() {
    // Use enough nodes that most learn the new address second-hand.
    let mut net = Network::joined(16);
    let second = SocketAddr::from(([10, 1, 0, 2], 4747));
    let mut endpoints = Endpoints::one(addr(2));
    endpoints.add(second);
    let all = vec![addr(2).ip(), second.ip()];
    net.command(2, Command::SetAddresses { endpoints, all });
    let is_known = |net: &Network, by: u8| {
        net.node(by).member(&name(2)).expect("the member is known").endpoints.contains(second)
    };
    net.run_for(secs(10));
    assert!((3..=16).all(|by| is_known(&net, by)), "the new address");
    net.pause(2);
    net.run_until(secs(60), |net| net.state(1, 2) != MemberState::Alive);
    net.resume(2);
    net.run_for(secs(10));
    assert_eq!(net.state(1, 2), MemberState::Alive);
    assert!((3..=16).all(|by| is_known(&net, by)), "after the refutation");
}

/// A new member's own datagrams carry only its primary address, and can arrive before the update
/// that lists all of its addresses.
#[test]
fn fallback_address_is_learned_from_a_late_update() {
    let mut net = Network::joined(8);
    let alive = Status::new(MemberState::Alive, 0);
    net.report((9, 1), 9, alive);
    net.run_for(millis(20));

    let second = SocketAddr::from(([10, 1, 0, 9], 4747));
    let mut endpoints = Endpoints::one(addr(9));
    endpoints.add(second);
    let update = Update::new(name(9), session(9), endpoints, alive);
    net.forge(2, 1, &Body::Updates(write_updates(&[update]).into()));
    net.run_for(millis(50));

    for by in 1..=8 {
        let member = net.node(by).member(&name(9)).expect("the member is known");
        assert!(member.endpoints.contains(second), "node {by} has {:?}", member.endpoints);
    }
}
