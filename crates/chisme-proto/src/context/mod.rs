//! A component's context: the state that it can read, and the actions that it can request.
//!
//! A component owns its state, reads shared state through [`Context`], and never calls other
//! components. A result that only one caller needs is returned to `Node`, while requests common to
//! several components are [`Action`]s. `Node` executes the actions in order after the component
//! returns. Until then, `members` and `local` do not change.

mod action;
mod timers;

use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;

use crate::membership::{Entry, LocalMember, Members, Peer, RunTime};
use crate::types::{Digest, Digests, Id, is_allowed};
use crate::wire::{Body, Proof};
use crate::{Config, Counters, Endpoints, Event, Instant, Output, Session, Warning};

pub(crate) use action::{Action, Carrier, MtuSignal, Transmission};
pub(crate) use timers::{LONG_STALL_THRESHOLD, Timer, Timers};

/// A peer that has answered the handshake challenge and is asking to join.
#[derive(Debug)]
pub(crate) struct Newcomer {
    pub(crate) peer: Peer,
    pub(crate) proof: Proof,
}

/// Whether to gossip a change to other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Spread {
    Yes,
    No,
}

/// Whether a failed lifeline was ever established.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifeline {
    Closed,
    NeverOpen,
}

/// What the verifier knows about a member whose name a newcomer wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Liveness {
    /// The member has answered, directly or through a relay.
    Answered,
    /// Only the member's host has answered.
    Frozen,
    Silent,
}

/// The data and services that a component may use while it handles one input.
pub(crate) struct Context<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a Config,
    pub(crate) local: &'a LocalMember,
    pub(crate) members: &'a Members,
    pub(crate) rng: &'a mut ChaCha8Rng,
    pub(crate) timers: &'a mut Timers,
    pub(crate) counters: &'a mut Counters,
    pub(crate) actions: &'a mut Vec<Action>,
}

/// The Ping that foca produced to start a probe.
#[derive(Debug)]
pub(crate) struct Ping {
    pub(crate) to: Id,
    /// foca's probe number.
    pub(crate) number: u8,
    pub(crate) packet: Box<[u8]>,
}

impl<'a> Context<'a> {
    pub(crate) fn act(&mut self, action: Action) {
        self.actions.push(action);
    }

    pub(crate) fn send(&mut self, to: SocketAddr, session: Session, body: Body<'static>) {
        self.act(Action::Send { to, session, body, by: Carrier::Datagram });
    }

    pub(crate) fn send_to(&mut self, to: Id, body: Body<'static>) {
        self.act(Action::SendTo { to, body });
    }

    pub(crate) fn send_now(&mut self, to: Id, body: Body<'static>, transmission: Transmission) {
        self.act(Action::SendNow { to, body, transmission });
    }

    /// Returns the current time on a clock that excludes process stalls.
    pub(crate) fn run_time(&self) -> RunTime {
        self.local.health.run_time(self.now)
    }

    /// Dials a datagram's sender at its known and advertised addresses, to compare views. Ignores
    /// the datagram's source address, which an attacker could spoof to direct traffic at a third
    /// party.
    pub(crate) fn dial_back(&mut self, peer: &Peer) {
        let Some(entry) = self.members.find(peer.hash) else { return };
        let mut addrs = self.dial_addresses(entry);
        for addr in self.local.candidates(&peer.sender.endpoints) {
            if !addrs.contains(&addr) {
                addrs.push(addr);
            }
        }
        self.act(Action::Dial { addrs, member: Some(entry.id()) });
    }

    /// Returns the addresses to dial for a member: its path first, then its advertised endpoints.
    pub(crate) fn dial_addresses(&self, entry: &Entry) -> Vec<SocketAddr> {
        let mut addrs = self.local.candidates(&entry.endpoints());
        if let Some(path) = entry.path() {
            addrs.retain(|addr| *addr != path);
            addrs.insert(0, path);
        }
        addrs
    }

    pub(crate) fn output(&mut self, output: Output) {
        self.act(Action::Output(output));
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.output(Output::Event(event));
    }

    pub(crate) fn warn(&mut self, warning: Warning) {
        self.event(Event::Warning(warning));
    }

    /// Returns whether a peer address is within the allowed networks.
    pub(crate) fn allows(&self, addr: SocketAddr) -> bool {
        is_allowed(addr.ip(), &self.config.allowed)
    }

    /// Filters a peer's endpoints down to those within the allowed networks.
    pub(crate) fn restrict(&self, endpoints: Endpoints) -> Endpoints {
        if self.config.allowed.is_empty() && endpoints.fallbacks[0].is_none() {
            return endpoints;
        }
        let mut allowed = Endpoints::default();
        for first in endpoints.iter() {
            if self.allows(first) {
                allowed.set(first);
            }
        }
        for addr in endpoints.all() {
            if !self.allows(addr) {
                continue;
            }
            if allowed.is_empty() {
                allowed.set(addr);
            } else {
                allowed.add_last(addr);
            }
        }
        allowed
    }

    /// Returns whether many members are currently joining or leaving.
    pub(crate) fn has_high_churn(&self) -> bool {
        self.members.churn.is_high(self.now)
    }

    /// Returns `around` with a uniform jitter of ±25%.
    pub(crate) fn jittered(&mut self, around: Duration) -> Duration {
        around.saturating_mul(self.rng.random_range(75..=125)) / 100
    }

    /// Returns the member table entry for a datagram's sender, if it is up and its session matches.
    pub(crate) fn sender(&self, peer: &Peer) -> Option<&'a Entry> {
        let entry = self.members.in_session(peer.hash, peer.session)?;
        if entry.is_up() { Some(entry) } else { None }
    }

    /// Returns the digest of all known members, including this node.
    pub(crate) const fn cluster_digest(&self) -> Digest {
        let mut digest = self.members.digests_of_others().all;
        digest.add(self.local.hash, self.local.session, self.local.progress);
        digest
    }

    /// Returns the per-bucket digests of all known members, including this node.
    pub(crate) fn bucket_digests(&self) -> Digests {
        let mut digests = self.members.digests_of_others().clone();
        digests.add(self.local.hash, self.local.session, self.local.progress);
        digests
    }

    /// Returns whether a session's timestamp is more than ten years ahead of this node's clock.
    pub(crate) fn is_too_far_ahead(&self, session: Session) -> bool {
        self.local.clock.is_too_far_ahead(session, self.now)
    }
}
