//! The local member: the identity and state of this node, which all components may read. Only
//! `Node` changes it.

use std::net::{IpAddr, SocketAddr};

use super::local_health::LocalHealth;
use super::readiness::Readiness;
use super::{AddressTable, Entry};
use crate::types::{
    ESTABLISHED_AFTER, Flags, Incarnation, MaxFreeze, NameHash, Progress, ShortId, Status,
    is_usable,
};
use crate::wire::envelope::{MAX_BODY, MAX_DATAGRAM};
use crate::wire::{LastPublished, Origin, SECTION_HEADER_LEN, Sender, Update};
use crate::{Config, Endpoints, Identity, Instant, MemberState, NodeName, NodeState, Session};

/// This node's identity and state, readable by all components.
#[derive(Debug)]
pub(crate) struct LocalMember {
    pub(crate) name: NodeName,
    pub(crate) hash: NameHash,
    pub(crate) session: Session,
    pub(crate) incarnation: Incarnation,
    pub(crate) endpoints: Endpoints,
    /// Whether `endpoints` have changed after a peer could learn of them.
    pub(crate) has_moved: bool,
    /// The first address of each family at which a peer has seen this node.
    pub(crate) witnessed: Endpoints,
    /// The last address at which a peer has seen or dialled this node. A dialled address may be a
    /// load balancer's, so this is no evidence of a NAT.
    pub(crate) observed: Option<SocketAddr>,
    /// The last source address that a NAT has put on this node's Hello.
    translated_source: Option<IpAddr>,
    /// The advertised addresses at which peers have reached this node.
    pub(crate) address_table: AddressTable,
    pub(crate) started: Instant,
    /// Whether any other member has been up since this process started.
    pub(crate) has_had_peer: bool,
    /// Whether this process has ever dropped its members, because another process took its name.
    pub(crate) has_yielded_name: bool,
    /// This node's latest published record version and message checkpoint.
    pub(crate) progress: Progress,
    /// What this node last published, once it is leaving.
    pub(crate) leaving: Option<LastPublished>,
    accepts_lifelines: bool,
    pub(crate) max_freeze: MaxFreeze,
    /// The node's role in the protocol. Users keep seeing `Joining` until the node is ready.
    pub(crate) state: NodeState,
    pub(crate) state_since: Instant,
    pub(crate) readiness: Readiness,
    pub(crate) clock: Clock,
    pub(crate) health: LocalHealth,
    /// The maximum datagram size that this node sends and requests, as discovered by `path::mtu`.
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
            has_moved: false,
            witnessed: Endpoints::default(),
            observed: None,
            translated_source: None,
            address_table: AddressTable::default(),
            started: now,
            has_had_peer: false,
            has_yielded_name: false,
            progress: Progress::default(),
            leaving: None,
            state: NodeState::Joining,
            state_since: now,
            accepts_lifelines: config.lifelines && config.accepts_lifelines,
            max_freeze: MaxFreeze::new(config.detector.busy_timeout),
            readiness: Readiness::new(now),
            clock: Clock::new(session.unix_millis(), now),
            health: LocalHealth::new(&config.detector, now),
            mtu: MAX_DATAGRAM,
        }
    }

    /// Returns an update that announces this node as alive, or as left once it is leaving.
    pub(crate) fn update(&self, now: Instant) -> Update {
        let state = if self.leaving.is_some() { MemberState::Left } else { MemberState::Alive };
        let status = Status::new(state, self.incarnation);
        Update::new(self.name.clone(), self.session, self.endpoints, status)
            .with_last_published(self.leaving.unwrap_or_default())
            .with_flags(self.flags(now))
    }

    /// Returns the addresses that belong in this node's record, which anti-entropy repairs.
    ///
    /// They are left out while every peer is sure to know them. That is the case if they have not
    /// changed, and if each datagram names all of them.
    pub(crate) fn endpoints_to_publish(&self) -> Option<Endpoints> {
        let has_fallbacks = self.endpoints != self.endpoints.primaries();
        (self.has_moved || has_fallbacks).then_some(self.endpoints)
    }

    fn flags(&self, now: Instant) -> Flags {
        Flags {
            has_record: self.progress.version > 0,
            accepts_lifelines: self.accepts_lifelines,
            is_established: now - self.started > ESTABLISHED_AFTER,
            has_had_no_peer: !self.has_had_peer,
            max_freeze: self.max_freeze,
        }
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

    /// Returns the number of bytes available for a datagram body at the current MTU.
    pub(crate) fn room(&self) -> usize {
        self.room_in(self.mtu)
    }

    /// Returns the number of bytes available for the body of a `len`-byte datagram. Space for two
    /// sender endpoints is always reserved, because this node may discover its endpoints later.
    pub(crate) fn room_in(&self, len: usize) -> usize {
        const OTHER_FIELDS: usize = 40;
        let sender = SECTION_HEADER_LEN + 3 + self.name.as_str().len() + OTHER_FIELDS;
        MAX_BODY - (MAX_DATAGRAM - len) - sender - SECTION_HEADER_LEN
    }

    /// Returns the peer endpoints that are worth trying.
    ///
    /// This node's own addresses are always skipped. Loopback addresses are skipped unless this
    /// node advertises one too. If no endpoint remains, the first one is returned anyway.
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

    /// Returns a member's validated path, falling back to its first candidate address.
    pub(crate) fn address_of(&self, entry: &Entry) -> Option<SocketAddr> {
        entry.path().or_else(|| self.candidates(&entry.endpoints()).first().copied())
    }

    /// Returns this node's endpoint in the same family as `addr`, or `addr` itself if there is
    /// none.
    pub(crate) fn address_for(&self, addr: SocketAddr) -> SocketAddr {
        self.endpoints.of_family(addr).unwrap_or(addr)
    }

    /// Checks whether a NAT has rewritten the `source` from which a peer got this node's Hello.
    ///
    /// A NAT address is kept when another peer sees the real address, since that peer may be behind
    /// the same NAT.
    pub(crate) fn detect_nat(&mut self, source: SocketAddr, config: &Config) {
        let ip = source.ip().to_canonical();
        if self.is_foreign(ip, config) {
            self.translated_source = Some(ip);
        }
    }

    /// Returns whether a NAT rewrites the source address of this node's datagrams to some peer.
    pub(crate) fn is_behind_nat(&self, config: &Config) -> bool {
        // Check the address again, since a peer can see a new address before this node detects it.
        self.translated_source.is_some_and(|ip| self.is_foreign(ip, config))
    }

    /// Returns whether this node neither has nor advertises `ip`.
    fn is_foreign(&self, ip: IpAddr, config: &Config) -> bool {
        let is_on_host = ip.is_loopback() || config.addresses.contains(&ip);
        let is_advertised = self.endpoints.all().any(|addr| addr.ip() == ip);
        !is_on_host && !is_advertised
    }

    /// Returns whether an address observed by a peer should replace this node's guessed endpoint.
    pub(crate) fn is_better(&self, observed: SocketAddr) -> bool {
        if !is_usable(observed) {
            return false;
        }
        let is_loopback = observed.ip().is_loopback();
        if is_loopback && self.endpoints.iter().any(|addr| !addr.ip().is_loopback()) {
            // Never switch to loopback while this node has a non-loopback address in either family.
            return false;
        }
        match self.endpoints.of_family(observed) {
            None => true,
            Some(guessed) => guessed.ip().is_loopback() != is_loopback,
        }
    }
}

/// A session or term that is further in the future than this is assumed to come from a broken
/// clock.
const TEN_YEARS_MILLIS: u64 = 10 * 365 * 24 * 3600 * 1000;
/// 2025-01-01 in Unix milliseconds. A clock that reads earlier is assumed to be unset.
const YEAR_2025_MILLIS: u64 = 1_735_689_600_000;

/// Wall-clock time, extrapolated from the monotonic clock.
#[derive(Debug)]
pub(crate) struct Clock {
    /// The wall-clock time at startup, in Unix milliseconds. Unaffected by later adjustments.
    pub(crate) started: u64,
    unix_millis: u64,
    set_at: Instant,
}

impl Clock {
    pub(super) const fn new(unix_millis: u64, now: Instant) -> Self {
        Self { started: unix_millis, unix_millis, set_at: now }
    }

    /// Resets the wall-clock time, for example after a clock adjustment or a suspend.
    pub(crate) const fn set(&mut self, unix_millis: u64, now: Instant) {
        self.unix_millis = unix_millis;
        self.set_at = now;
    }

    pub(crate) fn unix_millis(&self, now: Instant) -> u64 {
        let passed = u64::try_from((now - self.set_at).as_millis()).unwrap_or(u64::MAX);
        self.unix_millis.saturating_add(passed)
    }

    /// Returns whether a session is more than ten years ahead of this node's clock.
    pub(crate) fn is_too_far_ahead(&self, session: Session, now: Instant) -> bool {
        session.unix_millis() > self.latest_plausible_millis(now)
    }

    /// Returns the time ten years from now, in Unix milliseconds.
    ///
    /// If the clock has been set back to before the startup time, the startup time is used instead.
    /// Members that all started with clocks far in the future therefore still accept each other's
    /// sessions once the clocks are corrected.
    pub(crate) fn latest_plausible_millis(&self, now: Instant) -> u64 {
        let today = self.unix_millis(now).max(self.started);
        today.max(YEAR_2025_MILLIS).saturating_add(TEN_YEARS_MILLIS)
    }
}
