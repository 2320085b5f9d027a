//! Tests that anti-entropy converges despite lost, delayed and duplicated pages.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{
    ClusterName, Command, Config, Contact, Cookie, Endpoints, Identity, Input, Instant, KeyRing,
    MemberState, Node, NodeName, Output, RequestId, Session, StretchedCookie,
};
use proptest::prelude::{Just, ProptestConfig, Strategy, prop, prop_oneof, proptest};

const NODES: usize = 4;
/// The last node, which leaves in some tests.
const LEAVER: usize = NODES - 1;
const KIND_SYNC: u8 = 0x40;
/// The maximum number of datagrams in one exchange, as a guard against infinite loops.
const MOST_DATAGRAMS: usize = 20_000;

fn member(n: usize) -> Identity {
    let host = u8::try_from(n % 250).expect("below 250") + 1;
    let net = u8::try_from(n / 250).expect("few");
    Identity {
        name: NodeName::parse(&format!("n{n}@host")).expect("valid"),
        session: Session::from_u64(n as u64 + 1),
        endpoints: Endpoints::one(SocketAddr::from(([10, 0, net, host], 4747))),
    }
}

/// Returns a member whose name is so long that only four fit in a page.
fn member_with_long_name(n: usize) -> Identity {
    let name = format!("n{n}-{}@host", "x".repeat(200));
    Identity { name: NodeName::parse(&name).expect("valid"), ..member(n) }
}

fn address(n: usize) -> SocketAddr {
    member(n).endpoints.iter().next().expect("it has one")
}

fn node(n: usize) -> Node {
    let cookie = Cookie::new(&"5a".repeat(32)).expect("valid");
    let cluster = ClusterName::default();
    let keys = KeyRing::new(&StretchedCookie::stretch(&cookie), &cluster);
    let seed = [u8::try_from(n).expect("few"); 32];
    Node::new(Config::new(keys), member(n), seed, Instant::default()).expect("valid")
}

/// Returns the names and sessions of all live members, including the node itself.
fn view(node: &Node) -> BTreeSet<(String, u64)> {
    let members = node.members().into_iter().filter(|member| member.state.is_up());
    let all = members.chain([node.local()]);
    all.map(|member| (member.name.to_string(), member.session.to_u64())).collect()
}

fn sees_left(node: &Node, n: usize) -> bool {
    node.member(&member(n).name).is_some_and(|member| member.state == MemberState::Left)
}

/// What the network does with a Sync datagram. This is decided only once, so delayed and duplicated
/// copies always arrive.
#[derive(Clone, Copy, Debug)]
enum Fate {
    Arrives,
    Lost,
    /// Arrives after all other datagrams in flight.
    Late,
    Twice,
}

/// A datagram in flight.
struct InFlight {
    from: usize,
    to: SocketAddr,
    bytes: Vec<u8>,
    is_decided: bool,
}

/// The nodes and the datagrams in flight.
struct Net {
    nodes: Vec<Node>,
    wire: VecDeque<InFlight>,
    now: Instant,
}

impl Net {
    fn new() -> Self {
        let nodes = (0..NODES).map(node).collect();
        Self { nodes, wire: VecDeque::new(), now: Instant::default() }
    }

    fn assume(&mut self, node: usize, members: impl IntoIterator<Item = Identity>) {
        let assume = Command::Assume(members.into_iter().collect());
        self.nodes[node].handle_input(Input::Command(assume), self.now);
    }

    fn connect(&mut self, asker: usize, asked: usize) {
        let contacts = vec![Contact { addr: address(asked), wanted_name: None }];
        let connect = Command::Connect { request: RequestId(self.now.as_nanos()), contacts };
        self.nodes[asker].handle_input(Input::Command(connect), self.now);
    }

    /// Delivers or drops the next datagram in flight. Returns whether there was one.
    fn step(&mut self, mut fate: impl FnMut() -> Fate) -> bool {
        for (n, node) in self.nodes.iter_mut().enumerate() {
            while let Some(output) = node.poll_output() {
                if let Output::Transmit { to, bytes, .. } = output {
                    let is_decided = bytes[1] != KIND_SYNC;
                    self.wire.push_back(InFlight { from: n, to, bytes, is_decided });
                }
            }
        }
        let Some(datagram) = self.wire.pop_front() else { return false };
        let fate = if datagram.is_decided { Fate::Arrives } else { fate() };
        match fate {
            Fate::Lost => {}
            Fate::Late => self.wire.push_back(InFlight { is_decided: true, ..datagram }),
            Fate::Arrives => self.deliver(&datagram),
            Fate::Twice => {
                self.deliver(&datagram);
                self.wire.push_back(InFlight { is_decided: true, ..datagram });
            }
        }
        true
    }

    fn deliver(&mut self, datagram: &InFlight) {
        if let Some(to) = (0..NODES).find(|&n| address(n) == datagram.to) {
            let from = address(datagram.from);
            let datagram = Input::Datagram { from, bytes: &datagram.bytes };
            self.nodes[to].handle_input(datagram, self.now);
        }
    }

    /// Connects `asker` to `asked`, and runs the network until it is idle, without firing timers.
    fn exchange(&mut self, asker: usize, asked: usize, mut fate: impl FnMut() -> Fate) {
        self.connect(asker, asked);
        let mut steps = 0;
        while self.step(&mut fate) {
            steps += 1;
            assert!(steps < MOST_DATAGRAMS, "an exchange goes on without a timer");
        }
    }

    /// Advances the clock by `time`, firing timers only on the nodes in `of`.
    fn run_for(&mut self, time: Duration, of: &[usize]) {
        let end = self.now + time;
        loop {
            let due = |n: &usize| self.nodes[*n].poll_timeout().map(|at| (at, *n));
            let Some((at, n)) = of.iter().filter_map(due).min().filter(|(at, _)| *at <= end) else {
                self.now = end;
                return;
            };
            self.now = self.now.max(at);
            self.nodes[n].handle_input(Input::Timeout, self.now);
            while self.step(|| Fate::Arrives) {}
        }
    }
}

#[test]
fn one_exchange_fills_an_empty_table() {
    let mut net = Net::new();
    net.assume(1, (NODES..1_000).map(member));
    net.exchange(0, 1, || Fate::Arrives);
    assert_eq!(view(&net.nodes[0]).len(), 1_000 - 2, "all but n2 and n3, which did not connect");
    let sent = net.nodes[1].status().counters.sync_pages_sent;
    assert!(sent > 16, "{sent} pages are more than one window");
}

#[test]
fn pages_of_large_tables_fit_their_datagrams() {
    let mut net = Net::new();
    net.assume(0, (NODES..6_000).map(member));
    net.assume(1, (NODES..6_020).map(member));
    // A debug assertion in the send path catches any oversized datagram.
    net.exchange(0, 1, || Fate::Arrives);
    // With 512 buckets, each digest is a single byte, so a collision can hide a difference until
    // the next exchange.
    let missing = view(&net.nodes[1]).difference(&view(&net.nodes[0])).count();
    assert!(missing <= 2, "{missing}");
    assert!(net.nodes[1].status().counters.sync_pages_sent > 4);
}

#[test]
fn rate_limited_sync_continues_later() {
    let mut net = Net::new();
    net.assume(1, (NODES..1_000).map(member_with_long_name));
    net.exchange(0, 1, || Fate::Arrives);
    let first = view(&net.nodes[0]).len();
    assert!((300..800).contains(&first), "{first} members is what the limit of one address holds");
    assert!(net.nodes[1].status().counters.sync_limited > 0);
    // The limit is per address, so a second node syncing at the same time gets just as much.
    net.exchange(2, 1, || Fate::Arrives);
    assert!(view(&net.nodes[2]).len() >= first, "{} of {first}", view(&net.nodes[2]).len());
    net.run_for(Duration::from_secs(1), &[1]);
    for late in [0, 2] {
        assert_eq!(
            view(&net.nodes[late]),
            view(&net.nodes[1]),
            "n{late} received the remaining pages"
        );
    }
}

#[test]
fn crash_during_sync_needs_another_exchange() {
    let mut net = Net::new();
    for knower in [1, 2] {
        net.assume(knower, (NODES..1_000).map(member));
    }
    let mut pages = 0;
    net.exchange(0, 1, || {
        pages += 1;
        if pages > 12 { Fate::Lost } else { Fate::Arrives }
    });
    let some = view(&net.nodes[0]).len();
    assert!((50..900).contains(&some), "{some} members before the peer crashed");
    net.exchange(0, 2, || Fate::Arrives);
    assert!(view(&net.nodes[0]).is_superset(&view(&net.nodes[2])));
}

#[test]
fn next_sync_completes_a_changed_table() {
    let mut net = Net::new();
    net.exchange(LEAVER, 1, || Fate::Arrives);
    net.assume(1, (NODES..1_000).map(member));
    net.connect(0, 1);
    let mut steps = 0;
    while net.step(|| Fate::Arrives) {
        steps += 1;
        if steps == 20 {
            // Change the table mid-sync: add members before and after the current page, and remove
            // one that may already have been sent.
            net.assume(1, (1_000..1_020).map(member));
            net.nodes[LEAVER].handle_input(Input::Command(Command::Leave), net.now);
        }
    }
    assert!(steps > 20 && sees_left(&net.nodes[1], LEAVER), "{steps} datagrams");
    assert_ne!(
        view(&net.nodes[0]),
        view(&net.nodes[1]),
        "the table changed after its pages were sent"
    );
    net.now = net.now + Duration::from_millis(300);
    net.exchange(0, 1, || Fate::Arrives);
    assert_eq!(view(&net.nodes[0]), view(&net.nodes[1]));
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

    /// Each node starts with a random subset of the members. One member leaves, and some nodes miss
    /// its departure.
    #[test]
    fn tables_converge_despite_lost_pages(
        known in prop::collection::vec(prop::collection::vec(0..LEAVER, 0..3), 0..900),
        met_by_leaver in prop::collection::vec(0..LEAVER, 0..4),
        asks in prop::collection::vec((0..LEAVER, 1..LEAVER), 1..12),
        leaves_after in 0_usize..12,
        fates in prop::collection::vec(a_fate(), 1..200),
    ) {
        let mut net = Net::new();
        let mut all: BTreeSet<usize> = (0..LEAVER).collect();
        for at in 0..LEAVER {
            let known_here = (NODES..).zip(&known).filter(|(_, knowers)| knowers.contains(&at));
            let known_here: Vec<usize> = known_here.map(|(n, _)| n).collect();
            all.extend(&known_here);
            net.assume(at, known_here.into_iter().map(member));
        }
        let mut fates = fates.iter().cycle();
        let mut ask = |net: &mut Net, asker: usize, asked: usize, lossy: bool| {
            net.now = net.now + Duration::from_millis(300);
            net.exchange(asker, asked, || {
                if lossy { *fates.next().expect("a cycle") } else { Fate::Arrives }
            });
        };
        for by in met_by_leaver {
            all.insert(LEAVER);
            ask(&mut net, LEAVER, by, true);
        }
        for (number, (asker, by)) in asks.into_iter().enumerate() {
            if number == leaves_after {
                net.nodes[LEAVER].handle_input(Input::Command(Command::Leave), net.now);
            }
            ask(&mut net, asker, (asker + by) % LEAVER, true);
        }
        // Once the loss stops, a few exchanges must be enough to converge.
        for (asker, asked) in [(0, 1), (1, 2), (0, 1), (0, 2), (1, 2)] {
            ask(&mut net, asker, asked, false);
        }
        if net.nodes[..LEAVER].iter().any(|node| sees_left(node, LEAVER)) {
            all.remove(&LEAVER);
        }
        let all: BTreeSet<(String, u64)> = all.into_iter().map(|n| {
            let member = member(n);
            (member.name.to_string(), member.session.to_u64())
        }).collect();
        for node in &net.nodes[..LEAVER] {
            let missing: Vec<_> = all.difference(&view(node)).cloned().collect();
            assert!(missing.is_empty(), "{} misses {missing:?}", node.name());
            assert_eq!(view(node), all);
        }
    }
}
