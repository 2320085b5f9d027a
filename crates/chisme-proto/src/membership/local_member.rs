//! The local member: the identity and state of this node, which all components may read. Only `Node` changes it.

use std::net::SocketAddr;

use super::clock::Clock;
use super::local_health::LocalHealth;
use super::{AddressTable, Entry};
use crate::types::{
    ESTABLISHED_AFTER, Flags, Incarnation, NameHash, Progress, ShortId, Status, is_usable,
};
use crate::wire::envelope::{MAX_BODY, MAX_DATAGRAM};
use crate::wire::{Origin, SECTION_HEADER_LEN, Sender, Update};
use crate::{Config, Endpoints, Identity, Instant, MemberState, NodeName, NodeState, Session};

/// How much a joining node has learnt about its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncState {
    /// No member has listed all members for this node yet.
    AwaitsMembers,
    /// The node had the member list at this time, and waits for the records of these members.
    AwaitsRecords(Instant),
    /// The node is ready, and stays so unless it loses its name.
    Done,
}

/// The data of this node that all components may read.
#[derive(Debug)]
pub(crate) struct LocalMember {
    pub(crate) name: NodeName,
    pub(crate) hash: NameHash,
    pub(crate) session: Session,
    pub(crate) incarnation: Incarnation,
    pub(crate) endpoints: Endpoints,
    /// The first address of each family at which a peer has seen this node.
    pub(crate) witnessed: Endpoints,
    /// The last address at which a peer has seen this node.
    pub(crate) observed: Option<SocketAddr>,
    /// The advertised addresses at which peers have reached this node.
    pub(crate) address_table: AddressTable,
    pub(crate) started: Instant,
    /// What this node has published, as others may know it.
    pub(crate) progress: Progress,
    accepts_lifelines: bool,
    /// The state for the components. Users see the node as joining until `sync` is done, too.
    pub(crate) state: NodeState,
    pub(crate) state_since: Instant,
    pub(crate) sync: SyncState,
    pub(crate) clock: Clock,
    pub(crate) health: LocalHealth,
    /// The length of the longest datagrams that this node sends and requests, as `path::mtu` has found it.
    pub(crate) mtu: usize,
}

impl LocalMember {
    pub(crate) fn new(identity: Identity, config: &Config, now: Instant) -> Self {
        let Identity { name, session, endpoints } = identity;
        Self {
            hash: NameHash::of(&name),
            name,
            session,
            incarnation: 0,
            endpoints,
            witnessed: Endpoints::default(),
            observed: None,
            address_table: AddressTable::default(),
            started: now,
            progress: Progress::default(),
            state: NodeState::Joining,
            state_since: now,
            accepts_lifelines: config.lifelines && config.accepts_lifelines,
            sync: SyncState::AwaitsMembers,
            clock: Clock::new(session.unix_millis(), now),
            health: LocalHealth::new(&config.detector, now),
            mtu: MAX_DATAGRAM,
        }
    }

    /// Returns an update that tells others that this node is alive.
    pub(crate) fn update(&self, now: Instant) -> Update {
        let alive = Status::new(MemberState::Alive, self.incarnation);
        Update::new(self.name.clone(), self.session, self.endpoints, alive)
            .with_flags(self.flags(now))
    }

    fn flags(&self, now: Instant) -> Flags {
        Flags {
            has_record: self.progress.version > 0,
            accepts_lifelines: self.accepts_lifelines,
            is_established: now - self.started > ESTABLISHED_AFTER,
        }
    }

    pub(crate) fn awaits_member_list(&self) -> bool {
        self.sync == SyncState::AwaitsMembers
    }

    pub(crate) const fn origin(&self) -> Origin {
        Origin { hash: self.hash, session: self.session }
    }

    pub(crate) const fn short_id(&self) -> ShortId {
        ShortId::new(self.hash, self.session)
    }

    pub(crate) fn as_sender(&self, now: Instant) -> Sender {
        Sender {
            name: self.name.clone(),
            endpoints: self.endpoints,
            incarnation: self.incarnation,
            flags: self.flags(now),
        }
    }

    /// Returns the room for the body of a datagram, in bytes.
    pub(crate) fn room(&self) -> usize {
        self.room_in(self.mtu)
    }

    /// Returns the room for the body of a datagram of this length. Endpoints may become known later, so two of them count.
    pub(crate) fn room_in(&self, len: usize) -> usize {
        const OTHER_FIELDS: usize = 40;
        let sender = SECTION_HEADER_LEN + 3 + self.name.as_str().len() + OTHER_FIELDS;
        MAX_BODY - (MAX_DATAGRAM - len) - sender - SECTION_HEADER_LEN
    }

    /// Returns the addresses at which a peer may be. An address that this node has itself leads nowhere else, and loopback
    /// to no other host.
    pub(crate) fn candidates(&self, endpoints: &Endpoints) -> Vec<SocketAddr> {
        let is_on_loopback = self.endpoints.all().any(|own| own.ip().is_loopback());
        let mut candidates = Vec::new();
        for addr in endpoints.all() {
            if self.endpoints.contains(addr) {
                continue;
            }
            if addr.ip().is_loopback() && !is_on_loopback {
                continue;
            }
            candidates.push(addr);
        }
        if candidates.is_empty() {
            candidates.extend(endpoints.all().next());
        }
        candidates
    }

    /// Returns where a member can be reached: where it answers, or else where it may be.
    pub(crate) fn address_of(&self, entry: &Entry) -> Option<SocketAddr> {
        entry.path().or_else(|| self.candidates(&entry.endpoints()).first().copied())
    }

    /// Returns where a process at `addr` can reach this node.
    pub(crate) fn address_for(&self, addr: SocketAddr) -> SocketAddr {
        self.endpoints.of_family(addr).unwrap_or(addr)
    }

    /// Returns whether the address at which a contact sees this node is better than the guessed endpoint.
    pub(crate) fn is_better(&self, observed: SocketAddr) -> bool {
        if !is_usable(observed) {
            return false;
        }
        let is_loopback = observed.ip().is_loopback();
        if is_loopback && self.endpoints.iter().any(|addr| !addr.ip().is_loopback()) {
            // A contact on loopback tells nothing to a node that has a real address, of either family.
            return false;
        }
        match self.endpoints.of_family(observed) {
            None => true,
            Some(guessed) => guessed.ip().is_loopback() != is_loopback,
        }
    }
}
