//! Tests crash detection when the host stays up, so that lifelines close and probes are refused.
//! Also covers cases where these signals are missing, misleading or forged.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{
    ClusterName, Command, Config, Contact, Cookie, Detector, Endpoints, Event, Identity, Input,
    Instant, KeyRing, LifelineId, MemberState, Node, NodeName, Output, ProbeId, RequestId, Session,
    StretchedCookie,
};

const LATENCY: Duration = Duration::from_millis(1);

fn addr(n: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], 4700 + n as u16))
}

fn number(addr: SocketAddr) -> usize {
    usize::from(addr.port() - 4700)
}

fn name(n: usize) -> NodeName {
    NodeName::parse(&format!("n{n}@host")).expect("valid")
}

/// How a firewall between two nodes treats packets.
#[derive(Clone, Copy, PartialEq)]
enum Firewall {
    Rejects,
    RejectsTcpOnly,
    Drops,
}

/// A packet between two nodes.
enum Packet {
    Datagram { from: SocketAddr, bytes: Vec<u8>, probe: Option<ProbeId> },
    Refused(ProbeId),
    HostAnswered(ProbeId),
    Opening { by: usize, lifeline: LifelineId, bytes: Vec<u8> },
    Ended { lifeline: LifelineId, was_open: bool },
}

/// A cluster on a lossless network.
struct World {
    now: Instant,
    nodes: Vec<Node>,
    killed: Vec<bool>,
    /// Whether hosts send ICMP errors for closed ports.
    sends_icmp: bool,
    /// Firewall rules, keyed by (source, destination).
    firewalls: BTreeMap<(usize, usize), Firewall>,
    /// Whether an attacker forges an ICMP error for every probe from node 0 that watches for one.
    forges: bool,
    flying: VecDeque<(Instant, usize, Packet)>,
    /// Open lifelines, mapping (watcher, lifeline id) to the watched node.
    lifelines: BTreeMap<(usize, LifelineId), usize>,
    /// The node that emitted each `Down` event.
    downs: Vec<usize>,
}

impl World {
    fn of(count: usize, lifelines: bool) -> Self {
        let cookie = Cookie::new(&"5a".repeat(32)).expect("valid");
        let cluster = ClusterName::default();
        let keys = KeyRing::new(&StretchedCookie::stretch(&cookie), &cluster);
        let node = |n: usize| {
            let identity = Identity {
                name: name(n),
                session: Session::from_u64(10 + n as u64),
                endpoints: Endpoints::one(addr(n)),
            };
            let mut config = Config::new(keys.clone());
            config.lifelines = lifelines;
            Node::new(config, identity, [n as u8; 32], Instant::default()).expect("valid")
        };
        let mut world = Self {
            now: Instant::default(),
            nodes: (0..count).map(node).collect(),
            killed: vec![false; count],
            sends_icmp: true,
            firewalls: BTreeMap::new(),
            forges: false,
            flying: VecDeque::new(),
            lifelines: BTreeMap::new(),
            downs: Vec::new(),
        };
        for n in 1..count {
            let contacts = vec![Contact { addr: addr(0), wanted_name: None }];
            let connect = Command::Connect { request: RequestId(1), contacts };
            world.input(n, Input::Command(connect));
        }
        world.run_for(Duration::from_secs(15));
        assert!(world.nodes.iter().all(|node| node.members().len() == count - 1));
        let open = if lifelines { count * (count - 1).min(3) } else { 0 };
        assert_eq!(world.lifelines.len(), open, "lifelines");
        world
    }

    fn send(&mut self, to: usize, packet: Packet) {
        self.flying.push_back((self.now + LATENCY, to, packet));
    }

    fn input(&mut self, n: usize, input: Input<'_>) {
        self.nodes[n].handle_input(input, self.now);
        self.drain(n);
    }

    fn drain(&mut self, n: usize) {
        while let Some(output) = self.nodes[n].poll_output() {
            match output {
                Output::Transmit { to, bytes, probe } => {
                    let forged = probe.filter(|_| self.forges && n == 0);
                    forged.into_iter().for_each(|probe| self.send(n, Packet::Refused(probe)));
                    self.send(number(to), Packet::Datagram { from: addr(n), bytes, probe });
                }
                Output::OpenLifeline { lifeline, to, bytes } => {
                    self.send(number(to), Packet::Opening { by: n, lifeline, bytes });
                }
                Output::CloseLifeline(lifeline) => _ = self.lifelines.remove(&(n, lifeline)),
                Output::ProbeHost { member, probe } => {
                    let is_open = !self.firewalls.contains_key(&(n, number(member)));
                    if self.sends_icmp && is_open {
                        self.send(n, Packet::HostAnswered(probe));
                    }
                }
                Output::Event(Event::Down(_)) => self.downs.push(n),
                _ => {}
            }
        }
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let timers = (0..self.nodes.len()).filter(|&n| !self.killed[n]);
            let due = timers.filter_map(|n| Some((self.nodes[n].poll_timeout()?, n))).min();
            let arrives = self.flying.front().map(|flight| flight.0);
            match (due, arrives) {
                (Some((at, n)), arrives) if arrives.is_none_or(|other| at < other) => {
                    if at > end {
                        break;
                    }
                    self.now = at.max(self.now);
                    self.input(n, Input::Timeout);
                }
                (_, Some(at)) if at <= end => {
                    self.now = at.max(self.now);
                    let (_, to, packet) = self.flying.pop_front().expect("it was there");
                    self.arrive(to, packet);
                }
                _ => break,
            }
        }
        self.now = end;
    }

    fn arrive(&mut self, n: usize, packet: Packet) {
        match packet {
            Packet::Datagram { from, bytes, probe } => {
                let firewall = self.firewalls.get(&(number(from), n)).copied();
                let is_refused = self.killed[n] && self.sends_icmp;
                match firewall.filter(|firewall| *firewall != Firewall::RejectsTcpOnly) {
                    None if !self.killed[n] => {
                        self.input(n, Input::Datagram { from, bytes: &bytes });
                    }
                    Some(Firewall::Drops) => {}
                    firewall if firewall.is_some() || is_refused => {
                        let refused = probe.map(Packet::Refused);
                        refused.into_iter().for_each(|refused| self.send(number(from), refused));
                    }
                    _ => {}
                }
            }
            Packet::Refused(probe) if !self.killed[n] => self.input(n, Input::Refused(probe)),
            Packet::Opening { by, lifeline, bytes } => {
                let is_open = !self.killed[n] && !self.firewalls.contains_key(&(by, n));
                if is_open && self.nodes[n].accept_lifeline(addr(by), &bytes, self.now) {
                    self.lifelines.insert((by, lifeline), n);
                } else {
                    self.send(by, Packet::Ended { lifeline, was_open: is_open });
                }
            }
            Packet::Ended { lifeline, was_open } if !self.killed[n] => {
                self.input(n, Input::LifelineEnded { lifeline, was_open });
            }
            Packet::HostAnswered(probe) if !self.killed[n] => {
                self.input(n, Input::HostAnswered(probe));
            }
            Packet::Refused(_) | Packet::HostAnswered(_) | Packet::Ended { .. } => {}
        }
    }

    /// Closes all lifelines to the nodes matching `wanted`, as a kernel or firewall would.
    fn cut(&mut self, wanted: impl Fn(usize) -> bool) {
        for ((by, lifeline), to) in std::mem::take(&mut self.lifelines) {
            if wanted(to) {
                self.send(by, Packet::Ended { lifeline, was_open: true });
            } else {
                self.lifelines.insert((by, lifeline), to);
            }
        }
    }

    fn kill(&mut self, n: usize) {
        self.killed[n] = true;
        self.lifelines.retain(|(by, _), _| *by != n);
        self.cut(|to| to == n);
    }

    fn reject(&mut self, from: usize, to: usize, firewall: Firewall) {
        self.firewalls.insert((from, to), firewall);
    }

    fn state(&self, by: usize, of: usize) -> MemberState {
        self.nodes[by].member(&name(of)).expect("it was up").state
    }

    /// Runs until every surviving node sees node `of` as down. Returns the elapsed milliseconds.
    fn until_down(&mut self, of: usize) -> u128 {
        let begun = self.now;
        let others: Vec<usize> = (0..self.nodes.len()).filter(|&n| !self.killed[n]).collect();
        while others.iter().any(|&by| self.state(by, of) != MemberState::Down) {
            assert!(self.now < begun + Duration::from_secs(60), "never");
            self.run_for(Duration::from_millis(1));
        }
        (self.now - begun).as_millis()
    }

    /// Returns the sum of a counter over all nodes.
    fn counter(&self, wanted: &str) -> u64 {
        let of = |node: &Node| {
            let all = node.status().counters;
            all.iter().find(|(name, _)| name == wanted).expect("a counter").1
        };
        self.nodes.iter().map(of).sum()
    }

    #[track_caller]
    fn assert_no_suspicion(&self) {
        let all = 0..self.nodes.len();
        let pairs = all.clone().flat_map(|by| all.clone().map(move |of| (by, of)));
        for (by, of) in pairs.filter(|(by, of)| by != of) {
            assert_eq!(self.state(by, of), MemberState::Alive, "n{by} about n{of}");
        }
        assert_eq!((self.counter("suspicions"), self.counter("crashes_found")), (0, 0));
    }
}

#[test]
fn all_members_detect_crash_immediately() {
    for count in [3, 5, 20, 60] {
        let mut world = World::of(count, true);
        world.kill(1);
        let took = world.until_down(1);
        assert!(took <= 15, "{count} nodes: {took} ms");
        assert_eq!(
            world.counter("suspicions"),
            0,
            "users see it go down without a suspicion before"
        );
    }
}

/// No other member can confirm the crash, so the node waits for more refusals.
#[test]
fn last_member_detects_crash_alone() {
    let mut world = World::of(2, true);
    world.kill(1);
    let took = world.until_down(1);
    assert!((50..500).contains(&took), "{took} ms");
}

#[test]
fn refused_pings_detect_crash_without_lifelines() {
    for count in [2, 5] {
        let mut world = World::of(count, false);
        world.kill(1);
        let probes = Detector::default().probe_period.as_millis() * 2 * (count as u128 - 1);
        let took = world.until_down(1);
        assert!(took < probes + 500, "{count} nodes: {took} ms");
    }
}

#[test]
fn crash_without_icmp_waits_for_suspicion_timeout() {
    let mut world = World::of(5, true);
    world.sends_icmp = false;
    world.kill(1);
    let took = world.until_down(1);
    assert!(took > Detector::default().suspicion_timeout.as_millis(), "{took} ms");
    assert_eq!(world.counter("crashes_found"), 0);
}

#[test]
fn closed_lifelines_cause_no_suspicion() {
    let mut world = World::of(12, true);
    for _ in 0..20 {
        world.cut(|_| true);
        world.run_for(Duration::from_millis(700));
    }
    world.assert_no_suspicion();
    world.run_for(Duration::from_secs(400));
    assert_eq!(world.lifelines.len(), 36, "all are open again");
}

#[test]
fn forged_refusals_cause_no_suspicion() {
    let mut world = World::of(5, true);
    world.forges = true;
    for _ in 0..60 {
        world.cut(|_| true);
        world.run_for(Duration::from_secs(2));
    }
    assert!(world.counter("pings_refused") > 10, "forged errors arrived");
    world.assert_no_suspicion();
}

/// A firewall starts rejecting all TCP traffic between the nodes.
#[test]
fn rejected_tcp_causes_no_suspicion() {
    let mut world = World::of(12, true);
    for (from, to) in (0..12).flat_map(|from| (0..12).map(move |to| (from, to))) {
        world.reject(from, to, Firewall::RejectsTcpOnly);
    }
    let opened = world.counter("lifelines_opened");
    world.cut(|_| true);
    world.run_for(Duration::from_secs(60));
    world.assert_no_suspicion();
    // Each of the 36 lifelines is retried after 1, 3 and 7 s, then every 8 s: 9 times in a minute.
    assert_eq!(world.counter("lifelines_opened") - opened, 36 * 9, "the pauses get longer");
    world.kill(1);
    assert!(world.until_down(1) < 10_000, "the hosts still refuse Pings");
}

/// A firewall rejects everything on one link. Other nodes still reach the member.
#[test]
fn rejected_link_causes_no_suspicion() {
    for firewall in [Firewall::Rejects, Firewall::Drops] {
        let mut world = World::of(5, true);
        world.reject(0, 1, firewall);
        world.cut(|to| to == 1);
        world.run_for(Duration::from_secs(60));
        assert_eq!(world.counter("pings_refused") > 5, firewall == Firewall::Rejects);
        world.assert_no_suspicion();
    }
}

/// One host's firewall briefly rejects all datagrams, as can happen while its rules are reloaded.
#[test]
fn brief_refusals_cause_no_down() {
    for firewall in [Firewall::Rejects, Firewall::Drops] {
        let mut world = World::of(8, true);
        (0..8).filter(|&n| n != 1).for_each(|n| world.reject(n, 1, firewall));
        world.run_for(Duration::from_millis(1_500));
        world.firewalls.clear();
        world.run_for(Duration::from_secs(20));
        assert!(world.downs.is_empty(), "{:?}", world.downs);
    }
}

/// A firewall rejects everything that node 0 sends, including relay requests. Node 0 wrongly
/// declares other members down, and they refute it.
#[test]
fn false_downs_from_firewalled_node_do_not_spread() {
    let mut world = World::of(8, true);
    (1..8).for_each(|to| world.reject(0, to, Firewall::Rejects));
    while world.downs.is_empty() {
        world.run_for(Duration::from_millis(1));
    }
    world.firewalls.clear();
    world.run_for(Duration::from_secs(30));
    assert!(world.downs.iter().all(|&by| by == 0), "{:?} have found somebody down", world.downs);
    let has_refuted = |n: &usize| world.nodes[*n].status().counters.refutations > 0;
    let accused = (1..8).find(has_refuted).expect("a member has refuted that");
    world.kill(accused);
    let took = world.until_down(accused);
    assert!(took <= 15, "{took} ms after a refutation");
}

/// A leaving node's lifelines close while its leave announcement is still spreading.
#[test]
fn leaving_member_is_never_down() {
    for count in [3, 12] {
        let mut world = World::of(count, true);
        world.input(1, Input::Command(Command::Leave));
        world.cut(|to| to == 1);
        world.run_for(Duration::from_secs(5));
        for by in (0..count).filter(|&by| by != 1) {
            assert_eq!(world.state(by, 1), MemberState::Left, "n{by} of {count}");
        }
        assert_eq!(world.counter("crashes_found"), 0);
    }
}
