//! Tests path validation with spoofed sources, disappearing proxies and fallback addresses.

use std::net::SocketAddr;

use super::network::setup::{addr, millis, name, secs, session};
use super::network::{Datagram, Fate, Firewall, Network};
use crate::types::Status;
use crate::wire::{Body, Update, write_updates};
use crate::{
    Command, Endpoints, Event, MemberState, NameHash, Reachability, Record, Service, Warning,
};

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

/// Lets a stranger at address 77 forward the datagrams of node 1 to node 2, and the answers back.
/// Node 2 has a service. Its own address is blocked for node 1 until the network heals.
fn lose_direct_path(net: &mut Network) {
    net.intercept(|datagram| {
        if datagram.from.ip() == addr(1).ip() && datagram.to == addr(2) {
            return Fate::Lost;
        }
        if datagram.from.ip() == addr(1).ip() && datagram.to == addr(77) {
            datagram.to = addr(2);
        } else if datagram.from == addr(2) && datagram.to.ip() == addr(1).ip() {
            datagram.from = addr(77);
        }
        Fate::Arrives
    });
}

fn start_with_service(net: &mut Network, n: u8) {
    net.start_with(n, |setup| {
        setup.config.record = Record::default().with_service(Service::new("web", 80));
        // A lifeline would reveal the member's own address.
        setup.config.lifelines = false;
    });
}

/// Returns whether any event of node 1 has named the stranger's address as a member's.
fn was_stranger_offered(net: &Network) -> bool {
    net.events.iter().any(|(_, by, event)| match event {
        Event::Up(member) | Event::Updated(member, _) | Event::Reachable(member) => {
            *by == 1 && member.endpoints.contains(addr(77))
        }
        _ => false,
    })
}

fn address_warnings(net: &Network) -> usize {
    let events = net.events.iter().map(|(_, _, event)| event);
    events.filter(|one| matches!(one, Event::Warning(Warning::UnadvertisedAddress { .. }))).count()
}

fn reachability(net: &Network) -> Reachability {
    net.node(1).member(&name(2)).expect("the member is known").reachability
}

#[test]
fn stranger_is_not_offered_if_the_members_own_address_answers_within_a_test() {
    let mut net = Network::checked();
    net.start(1);
    start_with_service(&mut net, 2);
    lose_direct_path(&mut net);
    net.connect(2, 1);
    net.run_for(secs(2));
    assert_eq!(path(&net, 1, 2), Some(addr(77)));
    net.heal();
    net.run_for(secs(30));
    assert!(!was_stranger_offered(&net));
    assert_eq!((reachability(&net), address_warnings(&net)), (Reachability::Reachable, 0));
}

#[test]
fn stranger_is_not_offered_once_the_members_own_address_has_answered() {
    let mut net = Network::checked();
    net.start(1);
    start_with_service(&mut net, 2);
    net.connect(2, 1);
    net.run_for(secs(10));
    lose_direct_path(&mut net);
    net.run_for(secs(60));
    assert_eq!(path(&net, 1, 2), Some(addr(77)));
    assert!(!was_stranger_offered(&net));
    assert_eq!((reachability(&net), address_warnings(&net)), (Reachability::Unreachable, 0));
}

#[test]
fn member_that_answers_only_through_a_nat_is_offered_there_with_one_warning() {
    let mut net = Network::checked();
    net.start(1);
    start_with_service(&mut net, 2);
    lose_direct_path(&mut net);
    net.connect(2, 1);
    net.run_for(secs(1));
    assert_eq!(reachability(&net), Reachability::Translated);
    net.run_for(secs(120));
    assert!(was_stranger_offered(&net));
    assert_eq!((reachability(&net), address_warnings(&net)), (Reachability::Reachable, 1));

    net.heal();
    net.run_for(secs(15));
    let member = net.node(1).member(&name(2)).expect("the member is known");
    assert_eq!(member.endpoints, Endpoints::one(addr(2)));
}

/// After a container is replaced, a NAT may still route the main socket's flow to the old one.
#[test]
fn silent_path_is_tried_from_a_new_socket_before_the_member_is_unreachable() {
    let mut net = Network::checked();
    net.start(1);
    start_with_service(&mut net, 2);
    net.start(3);
    net.connect(2, 1);
    net.connect(3, 1);
    net.run_for(secs(10));
    net.intercept(|datagram| {
        if datagram.from == addr(1) && datagram.to == addr(2) { Fate::Lost } else { Fate::Arrives }
    });
    net.run_for(secs(30));

    let mut events = net.events.iter();
    let withdrawal = events.find(|(_, _, event)| matches!(event, Event::Unreachable(_)));
    let (withdrawn, ..) = withdrawal.expect("the member is unreachable");
    let retry = net.sent_from_new_ports.iter().find(|datagram| datagram.to == addr(2));
    assert!(retry.is_some_and(|datagram| datagram.sent_at < *withdrawn));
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
