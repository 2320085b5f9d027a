//! Simulates attackers who do not have the cluster key.
//!
//! Attackers send real datagrams: Hellos sealed with the wrong key, captured traffic (replayed or
//! tampered with), and random bytes.

use std::net::{Ipv4Addr, SocketAddr};

use chisme_proto::{
    Command, Config, Contact, Endpoints, Identity, Input, Node, NodeName, Output, RequestId,
    variants,
};
use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;

use crate::scenario::{Attack, AttackKind, Fault};
use crate::world::{Datagram, World, keys};

/// `ATTACKER` is the attacker's address, and `VICTIM` is the target of reflection attacks. Neither
/// belongs to a simulated machine.
const ATTACKER: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 66);
const VICTIM: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);
const PORT: u16 = 4747;

/// The maximum size of a random payload: the largest UDP payload that fits in an Ethernet frame.
const MAX_PAYLOAD: usize = 1_472;

const KIND_HELLO: u8 = 1;

/// The maximum number of recorded datagrams examined to find a suitable one.
const MAX_CANDIDATES: usize = 2_000;

/// Returns whether a fault needs captured traffic.
pub(crate) const fn needs_recordings(fault: &Fault) -> bool {
    use AttackKind::{Reflect, Replay, Tamper};
    matches!(fault, Fault::Attack(Attack { kind: Tamper | Replay | Reflect, .. }))
}

/// The source address and the content of a datagram.
type Forged = (SocketAddr, Vec<u8>);

/// Generates the datagrams of all attacks.
pub(crate) struct Attacker {
    pub(super) rng: ChaCha8Rng,
}

impl Attacker {
    /// Sends one attack datagram to `target`. Returns `false` if there is nothing to send yet.
    pub(crate) fn shoot(&mut self, kind: AttackKind, target: usize, world: &mut World) -> bool {
        let Some(&to) = world.hosts[target].bound.first() else { return false };
        let stranger = SocketAddr::from((ATTACKER, PORT));
        let forged = match kind {
            AttackKind::WrongKey => self.hello(&"ee".repeat(32), "default", to, world),
            AttackKind::ForeignCluster => self.hello(&"c0".repeat(32), "other", to, world),
            AttackKind::Flood => {
                let len = self.rng.random_range(0..=MAX_PAYLOAD);
                Some((stranger, (0..len).map(|_| self.rng.random::<u8>()).collect()))
            }
            AttackKind::Replay => self.recording(to, world, None),
            AttackKind::Tamper => {
                let mut recording = self.recording(to, world, None);
                if let Some((_, bytes)) = &mut recording {
                    let bit = self.rng.random_range(0..bytes.len() * 8);
                    bytes[bit / 8] ^= 1 << (bit % 8);
                }
                recording
            }
            AttackKind::Reflect => {
                let recording = self.recording(to, world, Some(KIND_HELLO));
                recording.map(|(_, bytes)| (SocketAddr::from((VICTIM, PORT)), bytes))
            }
            AttackKind::Unreachable => {
                world.refuse(target);
                return true;
            }
        };
        let Some((from, bytes)) = forged else { return false };
        world.inject(target, Datagram { from, to, bytes, swim: None });
        true
    }

    /// Generates a well-formed Hello by running a throwaway node with the given cookie and cluster
    /// name.
    fn hello(
        &mut self,
        cookie: &str,
        cluster: &str,
        to: SocketAddr,
        world: &World,
    ) -> Option<Forged> {
        let from = SocketAddr::from((ATTACKER, PORT));
        let identity = Identity {
            name: NodeName::parse("n0@sim").expect("a constant that is a name"),
            session: variants::session(world.unix_millis(), self.rng.random()),
            endpoints: Endpoints::one(from),
        };
        let seed = self.rng.random();
        let now = world.now;
        let mut node = Node::new(Config::new(keys(cookie, cluster)), identity, seed, now).ok()?;
        let contacts = vec![Contact::from(to)];
        let connect = Command::Connect { request: RequestId(1), contacts };
        node.handle_input(Input::Command(connect), now);
        while let Some(output) = node.poll_output() {
            if let Output::Transmit { bytes, .. } = output {
                return Some((from, bytes));
            }
        }
        None
    }

    /// Picks a random captured datagram that was sent to `to`, optionally of a specific kind.
    fn recording(&mut self, to: SocketAddr, world: &World, kind: Option<u8>) -> Option<Forged> {
        // Sample at random. The target receives plenty of traffic, so this usually finds a match.
        for _ in 0..MAX_CANDIDATES {
            let Datagram { from, to: receiver, bytes, .. } =
                world.datagram_log.datagrams.choose(&mut self.rng)?;
            let is_fit = kind.is_none() || bytes.get(1).copied() == kind;
            if *receiver == to && !bytes.is_empty() && is_fit {
                return Some((*from, bytes.clone()));
            }
        }
        None
    }
}
