//! The rules of protocol.md, "Merging partitions": which addresses a node redials, and how often.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use super::network::setup::{addr, contact, millis, name, secs, session};
use super::network::{Datagram, Fate, Firewall, Network};
use crate::context::Spread;
use crate::types::Status;
use crate::wire::{Body, Introduction, Kind, Nonce, Update};
use crate::{Command, Endpoints, Instant, MemberState, NameHash, NodeName};

/// How long a down member gets random redials. Afterwards, only the sweep redials it.
const RECENT: Duration = secs(70);

/// The node whose session all missing members have.
const MISSING: u8 = 0;

/// Returns the address of a missing member. Its port is the member's number.
fn missing_addr(number: u16) -> SocketAddr {
    SocketAddr::from(([10, 1, 0, 1], number))
}

/// Lets node `n` see a member come up and reach `status`, without causing any gossip.
fn lose(net: &mut Network, n: u8, at: SocketAddr, status: Status) {
    let name = NodeName::parse(&format!("missing{}@host", at.port())).expect("the name is valid");
    let now = net.now;
    let node = net.node_mut(n);
    node.now = now;
    for status in [Status::new(MemberState::Alive, 0), status] {
        let update = Update::new(name.clone(), session(MISSING), Endpoints::one(at), status);
        node.accept_update(&update, None, Spread::No);
    }
    net.run_for(millis(1));
}

fn down() -> Status {
    Status::new(MemberState::Down, 0)
}

/// Returns a cluster whose node 1 lost the members 1 to `missing` before its peers joined. Member 1
/// went down last.
fn cluster(nodes: u8, missing: u16) -> Network {
    let mut net = Network::default();
    net.start(1);
    for number in (1..=missing).rev() {
        lose(&mut net, 1, missing_addr(number), down());
    }
    for n in 2..=nodes {
        net.start(n);
        net.connect(n, 1);
    }
    net
}

/// The redials of one node, each as the number of the missing member.
struct Redials {
    usual: Vec<u16>,
    from_new_port: Vec<u16>,
}

impl Redials {
    /// Runs the network for `time`, and returns the redials of node 1.
    fn during(net: &mut Network, time: Duration) -> Self {
        let since = net.now;
        net.run_for(time);
        Self::since(net, 1, since)
    }

    fn since(net: &Network, n: u8, since: Instant) -> Self {
        Self {
            usual: redialled(&net.sent, n, since),
            from_new_port: redialled(&net.sent_from_new_ports, n, since),
        }
    }

    fn count(&self) -> usize {
        self.usual.len() + self.from_new_port.len()
    }

    #[track_caller]
    fn assert_covers(&self, members: Range<u16>) {
        let skipped: Vec<u16> = members.filter(|member| !self.usual.contains(member)).collect();
        assert!(skipped.is_empty(), "not redialled: {skipped:?}");
    }
}

fn redialled(sent: &[Datagram], n: u8, since: Instant) -> Vec<u16> {
    let mut members = Vec::new();
    for datagram in sent {
        if datagram.is(Kind::Redial) && datagram.from == addr(n) && datagram.sent_at > since {
            members.push(datagram.to.port());
        }
    }
    members
}

/// A short sweep has two redials for each member. The budget is one a second, or five for a node
/// that is alone.
#[test]
fn sweep_lasts_ten_seconds_or_as_long_as_the_budget_requires() {
    for (nodes, missing, expected) in [(2, 1, 2), (2, 4, 8), (2, 30, 10), (1, 10, 20), (1, 60, 50)]
    {
        let mut net = cluster(nodes, missing);
        net.run_for(RECENT);
        let redials = Redials::during(&mut net, secs(10));
        assert_eq!(redials.count(), expected, "{nodes} nodes miss {missing} members");
    }
}

#[test]
fn each_sweep_has_the_52_latest_members_30_older_ones_in_turn_and_4_alternatives() {
    let mut net = cluster(2, 52 + 90);
    net.run_for(RECENT);
    let since = net.now;
    let mut in_every_sweep = BTreeSet::from_iter(1..=142);
    for _ in 0..3 {
        let sweep = Redials::during(&mut net, secs(52 + 30 + 4));
        sweep.assert_covers(1..53);
        assert_eq!(sweep.from_new_port.len(), 4);
        in_every_sweep.retain(|member| sweep.from_new_port.contains(member));
    }
    Redials::since(&net, 1, since).assert_covers(53..143);
    assert_eq!(in_every_sweep, [1, 2].into(), "the other alternatives are random");
}

#[test]
fn node_that_reaches_no_member_sweeps_five_times_as_many() {
    let mut net = cluster(2, 200);
    net.run_for(RECENT);
    net.partition(&[2]);
    net.run_for(secs(5));
    Redials::during(&mut net, secs(41)).assert_covers(1..201);
}

#[test]
fn removed_members_count_as_oldest() {
    let mut net = cluster(2, 142);
    for number in 1..=90 {
        let name = NodeName::parse(&format!("missing{number}@host")).expect("the name is valid");
        net.command(1, Command::Forget(name));
    }
    net.run_for(RECENT);
    Redials::during(&mut net, secs(86)).assert_covers(91..143);
}

#[test]
fn each_down_member_is_swept_by_one_of_the_nodes_that_saw_it_fail() {
    let mut net = cluster(3, 0);
    net.run_for(secs(5));
    for number in 1..=5 {
        for n in 1..=3 {
            lose(&mut net, n, missing_addr(number), down());
        }
    }
    net.run_for(RECENT);
    let since = net.now;
    net.run_for(secs(10));
    let mut swept: Vec<u16> = (1..=3).flat_map(|n| Redials::since(&net, n, since).usual).collect();
    swept.sort_unstable();
    assert_eq!(swept, [1, 2, 3, 4, 5]);
}

#[test]
fn sweep_begins_ten_seconds_after_a_failure_and_random_redials_last_for_70() {
    let mut net = cluster(2, 0);
    net.run_for(secs(3));
    net.kill(2);
    net.run_until(secs(6), |net| net.state(1, 2) == MemberState::Down);
    // A random redial uses both ports, and the sweep alternates between them.
    let early = Redials::during(&mut net, millis(9_990));
    assert!((8..=13).contains(&early.usual.len()) && early.usual == early.from_new_port);
    assert_eq!(Redials::during(&mut net, millis(10)).count() % 2, 1, "the sweep's first redial");
    net.run_for(secs(57));
    assert!(Redials::during(&mut net, secs(3)).count() >= 4);
    assert_eq!(Redials::during(&mut net, secs(10)).count(), 2);
    assert_eq!(
        net.counter("heal_attempts"),
        Redials::since(&net, 1, Instant::default()).count() as u64
    );
}

#[test]
fn member_that_has_left_is_redialled_for_20_seconds() {
    let mut net = cluster(2, 0);
    lose(&mut net, 1, missing_addr(1), Status::new(MemberState::Left, 0));
    net.run_for(secs(18));
    Redials::during(&mut net, secs(2)).assert_covers(1..2);
    assert_eq!(Redials::during(&mut net, secs(20)).count(), 0);
}

#[test]
fn seed_that_has_left_stays_in_the_sweep() {
    let mut net = Network::default();
    net.seeds = Some(vec![contact(3)]);
    net.form_cluster(3);
    net.command(3, Command::Leave);
    net.run_for(secs(30));
    assert_eq!(Redials::during(&mut net, secs(30)).from_new_port.len(), 3);
}

/// Among `n` nodes, that is 300/`n` redials in 100 s. Further departures must not postpone them.
#[test]
fn node_sends_its_share_of_three_random_redials_a_second() {
    for (nodes, expected) in [(3, 95..105), (4, 63..87), (6, 38..62)] {
        let mut net = cluster(nodes, 0);
        let since = net.now;
        for number in 1..=200 {
            lose(&mut net, 1, missing_addr(number), Status::new(MemberState::Left, 0));
            net.run_for(millis(499));
        }
        let count = Redials::since(&net, 1, since).usual.len();
        assert!(expected.contains(&count), "{count} redials in 100 s among {nodes} nodes");
    }
}

#[test]
fn own_and_forbidden_addresses_are_not_redialled() {
    let mut net = Network::default();
    let allowed = "10.0.0.0/24".parse().expect("the network is valid");
    net.start_with(1, |setup| setup.config.allowed = vec![allowed]);
    lose(&mut net, 1, addr(1), down());
    lose(&mut net, 1, missing_addr(1), down());
    assert_eq!(Redials::during(&mut net, secs(30)).count(), 0);
}

#[test]
fn only_an_answer_to_a_recent_redial_from_a_stranger_starts_a_handshake() {
    let mut net = cluster(2, 100);
    net.run_for(secs(150));
    // The latest redial comes first. A node accepts answers to 64, including those from new ports.
    let mut redials: Vec<(Nonce, SocketAddr)> = Vec::new();
    for datagram in net.sent.iter().filter(|datagram| datagram.from == addr(1)).rev() {
        if let Body::Redial(redial) = datagram.body() {
            redials.push((redial.nonce, datagram.to));
        }
    }
    for (case, by, (nonce, to), expected) in [
        ("an unknown nonce", 9, (Nonce(7), redials[0].1), 0),
        ("an expired nonce", 9, redials[64], 0),
        ("a member that is up", 2, redials[0], 0),
        ("a used nonce", 9, redials[0], 0),
        ("a stranger", 9, redials[50], 1),
        ("a member that is down", MISSING, redials[1], 1),
    ] {
        assert_eq!(
            dialled_after(&mut net, by, &Body::RedialAck(nonce)),
            vec![to; expected],
            "{case}"
        );
    }
}

/// Sends node 1 a datagram in the name of node `by`, and returns where node 1 sends a Hello.
fn dialled_after(net: &mut Network, by: u8, body: &Body<'_>) -> Vec<SocketAddr> {
    let seen = net.sent.len();
    net.forge(by, 1, body);
    let hellos = net.sent[seen..].iter().filter(|datagram| datagram.is(Kind::Hello));
    hellos.map(|hello| hello.to).collect()
}

#[test]
fn only_a_members_introduction_of_another_node_is_dialled() {
    for (by, about, expected) in [(2, 3, 1), (2, 1, 0), (9, 3, 0)] {
        let introduction = Introduction { name: name(about), endpoints: Endpoints::one(addr(77)) };
        let dialled = dialled_after(&mut Network::joined(3), by, &Body::Introduce(introduction));
        assert_eq!(dialled, vec![addr(77); expected], "node {by} introduces node {about}");
    }
}

#[test]
fn relay_introduces_only_an_address_that_its_member_does_not_advertise() {
    let mut net = Network::joined(3);
    let since = net.now;
    net.block(1, 3, Firewall::Drops);
    net.run_for(secs(10));
    assert_eq!(net.count_sent(Kind::Introduce, 2, since), 0);

    // From now on, node 2 reaches node 3 only at a published port.
    net.block(2, 3, Firewall::Drops);
    net.intercept(|datagram| {
        if datagram.from == addr(2) && datagram.to == addr(77) {
            datagram.to = addr(3);
        }
        Fate::Arrives
    });
    let relay = net.node_mut(2);
    let member = relay.members.find(NameHash::of(&name(3))).expect("the member is known").id();
    relay.set_path(member, addr(77));
    net.run_until(secs(10), |net| net.count_sent(Kind::Introduce, 2, since) > 0);
}
