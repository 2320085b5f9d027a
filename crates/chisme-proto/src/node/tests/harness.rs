//! A test harness that runs nodes on a zero-latency network and can forge authenticated datagrams.

use std::net::SocketAddr;

use super::boundary_checks::Boundary;
use crate::types::Flags;
use crate::types::Status;
use crate::wire::envelope::{self, Header, Salt, Sequence};
use crate::wire::tests::golden::ring;
use crate::wire::{Body, Kind, Sender, Update, write_updates};
use crate::{
    Command, Config, Contact, ContactResult, Endpoints, Event, Identity, Input, Instant,
    MemberState, Node, Output, RequestId, Session,
};

pub(super) const START: u64 = 1_767_225_600_000;
pub(super) const YEAR: u64 = 365 * 24 * 3_600 * 1_000;

/// The last octet of the source address of forged datagrams.
const FORGER: u8 = 99;

pub(super) fn at(ms: u64) -> Instant {
    Instant::from_nanos(1 + ms * 1_000_000)
}

pub(super) fn addr(n: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, n], 4747))
}

pub(super) fn session(n: u8) -> Session {
    Session::new(START, n.into())
}

pub(super) fn node_with(n: u8, session: Session, now: u64, change: impl Fn(&mut Config)) -> Node {
    let mut config = Config::new(ring());
    change(&mut config);
    let name = format!("n{n}@host").parse().expect("valid");
    let identity = Identity { name, session, endpoints: Endpoints::one(addr(n)) };
    Node::new(config, identity, [n; 32], at(now)).expect("valid")
}

/// An unread datagram: its source address and bytes.
pub(super) type Waiting = (SocketAddr, Vec<u8>);

pub(super) struct World {
    pub(super) now: u64,
    pub(super) nodes: Vec<(SocketAddr, Node)>,
    /// Paused nodes, each with the datagrams queued in its socket.
    pub(super) stopped: Vec<(SocketAddr, Vec<Waiting>)>,
    pub(super) events: Vec<(u64, SocketAddr, Event)>,
    pub(super) results: Vec<ContactResult>,
    /// The number of `KeysChanged` outputs seen.
    pub(super) key_answers: usize,
    /// Every datagram sent, as (time, source, destination, bytes).
    pub(super) sent: Vec<(u64, SocketAddr, SocketAddr, Vec<u8>)>,
    forged: u64,
    /// Drops every nth datagram.
    pub(super) loses: usize,
    /// Drops all datagrams of this kind.
    pub(super) loses_kind: Option<Kind>,
    /// Whether seed lookups succeed, resolving to nodes 1 to 3.
    pub(super) has_seeds: bool,
    /// Rewrites a datagram's source and destination in transit, or returns `None` to drop it.
    pub(super) way: Way,
    pub(super) boundary: Boundary,
}

pub(super) type Way = fn(SocketAddr, SocketAddr, usize) -> Option<(SocketAddr, SocketAddr)>;

impl World {
    pub(super) fn of(nodes: Vec<Node>) -> Self {
        let nodes = nodes.into_iter().map(|node| (node.local.address_for(addr(1)), node));
        Self {
            now: 0,
            nodes: nodes.collect(),
            stopped: Vec::new(),
            events: Vec::new(),
            results: Vec::new(),
            key_answers: 0,
            sent: Vec::new(),
            forged: 0,
            loses: usize::MAX,
            loses_kind: None,
            has_seeds: false,
            way: |from, to, _| Some((from, to)),
            boundary: Boundary::default(),
        }
    }

    /// Returns a converged cluster of nodes 1 to `count`.
    pub(super) fn joined(count: u8) -> Self {
        let nodes = (1..=count).map(|n| node_with(n, session(n), 0, |_| {}));
        let mut world = Self::of(nodes.collect());
        (2..=count).for_each(|n| world.connect(n, 1));
        world.run(6_000);
        assert!(world.nodes.iter().all(|(_, node)| node.members.up() + 1 == count.into()));
        world.events.clear();
        world
    }

    pub(super) fn node(&mut self, n: u8) -> &mut Node {
        let found = self.nodes.iter_mut().find(|(at, _)| *at == addr(n));
        &mut found.expect("it runs").1
    }

    pub(super) fn connect(&mut self, n: u8, to: u8) {
        let contacts = vec![Contact { addr: addr(to), wanted_name: None }];
        self.command(n, Command::Connect { request: RequestId(self.now), contacts });
        self.deliver();
    }

    pub(super) fn command(&mut self, n: u8, command: Command) {
        self.input(addr(n), Input::Command(command));
    }

    /// Passes an input to the node at `to`, if any, then runs the foca boundary checks.
    fn input(&mut self, to: SocketAddr, input: Input<'_>) {
        let Some((_, node)) = self.nodes.iter_mut().find(|(at, _)| *at == to) else { return };
        let datagram = match input {
            Input::Datagram { bytes, .. } => Some(bytes),
            _ => None,
        };
        node.handle_input(input, at(self.now));
        self.boundary.check_input(to, node, datagram, self.now);
    }

    pub(super) fn deliver(&mut self) {
        loop {
            let sent = self.sent.len();
            for place in 0..self.nodes.len() {
                let from = self.nodes[place].0;
                while let Some(output) = self.nodes[place].1.poll_output() {
                    match output {
                        Output::Transmit { to, bytes, .. } => self.send(from, to, bytes),
                        Output::Event(event) => self.events.push((self.now, from, event)),
                        Output::Connected { report, .. } => {
                            self.results.extend(report.into_iter().map(|contact| contact.result));
                        }
                        Output::KeysChanged { .. } => self.key_answers += 1,
                        Output::ResolveSeeds if self.has_seeds => {
                            let seeds =
                                (1..=3).map(|n| Contact { addr: addr(n), wanted_name: None });
                            let seeds = Input::SeedsResolved(seeds.collect());
                            self.input(from, seeds);
                        }
                        _ => {}
                    }
                }
            }
            if self.sent.len() == sent {
                return;
            }
        }
    }

    pub(super) fn send(&mut self, from: SocketAddr, to: SocketAddr, bytes: Vec<u8>) {
        self.sent.push((self.now, from, to, bytes.clone()));
        self.boundary.check_sent(&bytes);
        let is_lost_kind = self.loses_kind.is_some_and(|kind| bytes[1] == kind as u8);
        if is_lost_kind || self.sent.len().is_multiple_of(self.loses) {
            return;
        }
        let Some((from, to)) = (self.way)(from, to, self.sent.len()) else { return };
        if let Some((_, waiting)) = self.stopped.iter_mut().find(|(at, _)| *at == to) {
            return waiting.push((from, bytes));
        }
        self.input(to, Input::Datagram { from, bytes: &bytes });
    }

    pub(super) fn run(&mut self, ms: u64) {
        self.deliver();
        for _ in 0..ms {
            self.now += 1;
            let now = at(self.now);
            for place in 0..self.nodes.len() {
                let (address, node) = &self.nodes[place];
                let runs = !self.stopped.iter().any(|(at, _)| at == address);
                if runs && node.poll_timeout().is_some_and(|due| due <= now) {
                    self.input(*address, Input::Timeout);
                }
            }
            self.deliver();
        }
    }

    pub(super) fn stop(&mut self, n: u8) {
        self.stopped.push((addr(n), Vec::new()));
    }

    /// Resumes a paused node and delivers the datagrams queued in its socket.
    pub(super) fn resume(&mut self, n: u8) {
        let place = self.stopped.iter().position(|(at, _)| *at == addr(n)).expect("it is stopped");
        let (_, waiting) = self.stopped.remove(place);
        for (from, bytes) in waiting {
            self.input(addr(n), Input::Datagram { from, bytes: &bytes });
        }
        self.deliver();
    }

    pub(super) fn kill(&mut self, n: u8) {
        self.nodes.retain(|(at, _)| *at != addr(n));
    }

    /// Sends node `to` a forged datagram that impersonates node `by`.
    pub(super) fn forge(&mut self, by: u8, to: u8, body: &Body<'_>) {
        self.forged += 1;
        let header = Header {
            version: 1,
            kind: body.kind() as u8,
            sender: session(by),
            receiver: self.node(to).session(),
            sequence: Sequence(5_000 + self.forged),
        };
        let sender = Sender {
            name: format!("n{by}@host").parse().expect("valid"),
            endpoints: Endpoints::one(addr(by)),
            incarnation: 0,
            flags: Flags::default(),
        };
        let mut datagram = envelope::start();
        body.append_to(&sender, &mut datagram);
        let salt = (body.kind() == Kind::Keys).then_some(Salt([0; 8]));
        envelope::seal(ring().primary(), salt, &header, &mut datagram);
        self.send(addr(FORGER), addr(to), datagram);
        self.deliver();
    }

    /// Forges an update from node `by` that tells node `to` the status of node `about`.
    pub(super) fn report(&mut self, (by, to): (u8, u8), about: u8, status: Status) {
        let name = format!("n{about}@host").parse().expect("valid");
        let update = Update::new(name, session(about), Endpoints::one(addr(about)), status);
        let body = write_updates(&[update]);
        self.forge(by, to, &Body::Updates(body.into()));
    }

    pub(super) fn state(&mut self, of: u8, by: u8) -> MemberState {
        let name = format!("n{of}@host").parse().expect("valid");
        self.node(by).member(&name).expect("it is known").state
    }

    pub(super) fn count(&self, kind: Kind, from: u8, since: u64) -> usize {
        let is_it = |(when, by, _, bytes): &&(u64, SocketAddr, SocketAddr, Vec<u8>)| {
            *when >= since && *by == addr(from) && bytes[1] == kind as u8
        };
        self.sent.iter().filter(is_it).count()
    }
}
