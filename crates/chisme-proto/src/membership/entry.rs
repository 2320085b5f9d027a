//! A member table entry: one member's identity, addresses, status and record.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::AddressTable;
use super::addresses::{AddressSet, Addresses};
use crate::types::{ESTABLISHED_AFTER, Flags, Id, Index, NameHash, PackedFlags, ShortId, Status};
use crate::wire::{Origin, Published, Update};
use crate::{Endpoints, Instant, MemberState, NodeName, Reachability, Session};

/// Whether a member's stored endpoints belong to its current incarnation. A member increments its
/// incarnation when it moves, and the new incarnation may arrive before the new endpoints do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndpointsState {
    Current,
    /// The current incarnation arrived without endpoints, for example through foca's gossip.
    Older,
    /// The member has sent new endpoints directly or in its record. They have not been broadcast
    /// together with their incarnation yet.
    Moved,
}

/// Whether this node has a member's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordState {
    /// This node has a version of the record, or the member has published none.
    Known,
    /// The member is up, but hidden from users until its record arrives.
    Awaited,
    /// The record has not arrived in time, or was refused or dropped.
    Unknown,
}

/// A member's state, for the newest session that this node has accepted.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// `session` and `index` form the member's [`Id`]. Storing them separately avoids padding, so
    /// that an entry fits in a cache line.
    pub(super) session: Session,
    pub(super) index: Index,
    pub(crate) name: NodeName,
    addresses: Addresses,
    /// Whether the member is suspect even though its host still responds.
    pub(super) is_busy: bool,
    pub(crate) status: Status,
    /// Whether the member has answered this node in this session, which proves that it exists.
    pub(crate) has_answered: bool,
    /// `true` until the first update is applied to this entry. A blank entry accepts any status.
    pub(super) is_blank: bool,
    pub(super) endpoints_state: EndpointsState,
    /// The member's record for this session, if this node has received one.
    pub(crate) record: Option<Arc<Published>>,
    pub(super) record_state: RecordState,
    /// The flags that the member had at the time stored in `since`.
    flags: PackedFlags,
    /// The state last reported to users, or `None` if they have never seen the member up.
    pub(super) shown: Option<MemberState>,
    /// When the member came up, went down or left. Suspicions do not reset it.
    pub(crate) since: Instant,
}

impl Entry {
    /// Creates a blank entry, to be filled in by the first update.
    pub(super) fn new(id: Id, name: NodeName, endpoints: Endpoints) -> Self {
        Self {
            session: id.session,
            index: id.index,
            name,
            addresses: AddressSet { endpoints, ..AddressSet::default() }.into(),
            is_busy: false,
            status: Status::new(MemberState::Down, 0),
            has_answered: false,
            is_blank: true,
            endpoints_state: EndpointsState::Current,
            record: None,
            record_state: RecordState::Known,
            flags: PackedFlags::new(Flags::default()),
            shown: None,
            since: Instant::default(),
        }
    }

    /// Applies an update that this entry [accepts](Self::accepts).
    ///
    /// Known endpoints are replaced only if the update has a newer session or incarnation, which
    /// must have originated from the member itself. They are kept if they come from the record.
    pub(super) fn apply(&mut self, id: Id, status: Status, endpoints: Option<Endpoints>) {
        let is_new_process = id.session != self.session;
        let is_newer = is_new_process || status.incarnation > self.status.incarnation;
        if let Some(endpoints) = endpoints
            && (is_newer || self.endpoints().is_empty())
            && (is_new_process || !self.has_published_endpoints())
        {
            self.change_addresses(|all| all.set_endpoints(endpoints));
        }
        if is_newer {
            self.endpoints_state = match endpoints {
                Some(_) => EndpointsState::Current,
                None => EndpointsState::Older,
            };
        }
        let old_status = self.status;
        self.session = id.session;
        self.status = status;
        self.is_busy &= status.state == MemberState::Suspect;
        self.is_blank = false;
        if is_new_process {
            self.forget_process();
        } else if !old_status.is_up() && !status.is_up() {
            // Never lower a tombstone's incarnation, because the member has already refuted the
            // earlier incarnations.
            self.status.incarnation = status.incarnation.max(old_status.incarnation);
        }
    }

    /// Resets the per-process state after the member restarts.
    fn forget_process(&mut self) {
        let endpoints = self.endpoints();
        let mut addresses = AddressSet { endpoints, ..AddressSet::default() };
        // These services still run where they did. With an empty table, the first answer of the
        // new process would withdraw them from the other IP family until that is tested again.
        if self.has_outliving_services() {
            addresses.table = self.address_table().working_part(&endpoints);
        }
        self.addresses = addresses.into();
        self.has_answered = false;
        self.record = None;
        self.record_state = RecordState::Known;
    }

    /// Applies the flags of a member that is new or has just come up.
    pub(super) fn set_flags(&mut self, flags: Flags) {
        let is_established = flags.is_established || self.flags.unpack().is_established;
        self.flags = PackedFlags::new(Flags { is_established, ..flags });
        if flags.has_record && self.record.is_none() {
            self.record_state = RecordState::Unknown;
        }
    }

    fn flags(&self, now: Instant) -> Flags {
        Flags {
            has_record: !self.is_known_to_have_no_record(),
            is_established: self.is_established(now),
            ..self.flags.unpack()
        }
    }

    pub(super) fn set_established(&mut self, is_established: bool) {
        self.flags = PackedFlags::new(Flags { is_established, ..self.flags.unpack() });
    }

    /// Returns whether the process listens on its TCP port.
    pub(crate) fn accepts_lifelines(&self) -> bool {
        self.flags.unpack().accepts_lifelines
    }

    /// Returns the `max_freeze` that the member has announced.
    pub(crate) fn max_freeze(&self) -> Duration {
        self.flags.unpack().max_freeze.duration()
    }

    /// Returns whether the process is known to have run for over [`ESTABLISHED_AFTER`].
    pub(crate) fn is_established(&self, now: Instant) -> bool {
        self.flags.unpack().is_established || now - self.since > ESTABLISHED_AFTER
    }

    pub(crate) fn is_known_to_have_no_record(&self) -> bool {
        self.record.is_none() && self.record_state == RecordState::Known
    }

    /// Returns whether this node has ever listed a member of this name.
    pub(crate) const fn was_listed(&self) -> bool {
        self.shown.is_some()
    }

    pub(crate) fn is_record_awaited(&self) -> bool {
        self.record_state == RecordState::Awaited
    }

    /// Returns the memory used by the member's record, in bytes.
    pub(super) fn record_memory(&self) -> usize {
        self.record.as_ref().map_or(0, |published| published.memory_size)
    }

    /// Returns the addresses that the member advertises.
    pub(crate) fn endpoints(&self) -> Endpoints {
        self.addresses.endpoints()
    }

    /// Returns whether the member's record has its addresses. No other source may change them then,
    /// because only the record has a version: another node may pass on old addresses together with
    /// the latest incarnation, and the member's own datagrams may arrive late.
    pub(crate) fn has_published_endpoints(&self) -> bool {
        self.record.as_ref().is_some_and(|published| published.endpoints.is_some())
    }

    /// Returns the address at which the member last answered this node. Paths are never gossiped.
    pub(crate) fn path(&self) -> Option<SocketAddr> {
        self.addresses.path()
    }

    /// Returns the test results for the member's addresses.
    pub(crate) fn address_table(&self) -> &AddressTable {
        self.addresses.table()
    }

    /// Returns the member's latest unvalidated source address, and when it was seen.
    pub(crate) fn seen(&self) -> Option<(SocketAddr, Instant)> {
        self.addresses.seen()
    }

    pub(super) fn change_addresses(&mut self, change: impl FnOnce(&mut AddressSet)) {
        let mut all = self.addresses.all();
        change(&mut all);
        self.addresses = all.into();
    }

    pub(crate) const fn id(&self) -> Id {
        Id { session: self.session, index: self.index }
    }

    pub(crate) fn hash(&self) -> NameHash {
        NameHash::of(&self.name)
    }

    pub(crate) const fn state(&self) -> MemberState {
        self.status.state
    }

    pub(crate) const fn is_up(&self) -> bool {
        self.status.is_up()
    }

    /// Returns whether the member is up and not suspect.
    pub(crate) fn is_alive(&self) -> bool {
        self.state() == MemberState::Alive
    }

    /// Returns the version of the stored record, or 0 if there is none.
    pub(crate) fn version(&self) -> u64 {
        self.record.as_ref().map_or(0, |published| published.version)
    }

    /// Returns whether `addr` is the member's path or one of its advertised addresses.
    pub(crate) fn is_at(&self, addr: SocketAddr) -> bool {
        self.path() == Some(addr) || self.endpoints().contains(addr)
    }

    /// Returns the member's path, if it is one of the advertised addresses.
    pub(crate) fn advertised_path(&self) -> Option<SocketAddr> {
        self.path().filter(|path| self.endpoints().contains(*path))
    }

    /// Returns the advertised endpoints, with the validated path first if it is among them.
    pub(crate) fn reachable(&self) -> Endpoints {
        let mut endpoints = self.endpoints();
        if let Some(path) = self.advertised_path() {
            endpoints.put_first(path);
        }
        endpoints
    }

    /// Returns the endpoints shown to users, with the preferred service addresses first.
    pub(super) fn offered(&self) -> Endpoints {
        if self.has_services() {
            self.address_table().offered(&self.endpoints())
        } else {
            self.address_table().listed(&self.endpoints())
        }
    }

    pub(crate) fn has_services(&self) -> bool {
        self.record.as_ref().is_some_and(|known| !known.record.services.is_empty())
    }

    /// Returns whether the member has services that keep running while it restarts.
    pub(crate) fn has_outliving_services(&self) -> bool {
        let Some(known) = &self.record else { return false };
        known.record.services.values().any(|service| service.agent.outlives_node)
    }

    /// Returns whether the member may be at more than one address.
    pub(crate) fn has_several_addresses(&self) -> bool {
        self.endpoints().all().count() > 1 || self.path() != self.advertised_path()
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        self.reachability() == Reachability::Unreachable
    }

    pub(crate) fn reachability(&self) -> Reachability {
        if !self.has_services() {
            return Reachability::Reachable;
        }
        let advertised = self.endpoints();
        let table = self.address_table();
        if let Some(path) = self.path()
            && advertised.all().all(|own| own.ip() != path.ip())
            && table.is_undecided(&advertised)
        {
            return Reachability::Translated;
        }
        match table.reachability(&advertised) {
            Reachability::Unreachable => Reachability::Unreachable,
            _ if self.loss_percent().is_some() => Reachability::Lossy,
            other => other,
        }
    }

    /// Returns the share of pings that the member does not answer, if it is lossy.
    pub(crate) fn loss_percent(&self) -> Option<u8> {
        self.addresses.loss_percent().filter(|_| self.has_services())
    }

    pub(crate) fn origin(&self) -> Origin {
        Origin { hash: self.hash(), session: self.session }
    }

    pub(crate) fn short_id(&self) -> ShortId {
        ShortId::new(self.hash(), self.session)
    }

    /// Builds an update about this member with the given status.
    pub(crate) fn update_with(&self, status: Status, now: Instant) -> Update {
        Update::new(self.name.clone(), self.session, self.endpoints(), status)
            .with_flags(self.flags(now))
    }

    /// Returns whether an update with this session and status takes precedence over the entry.
    pub(crate) fn accepts(&self, session: Session, status: Status) -> bool {
        if session != self.session {
            return session > self.session;
        }
        self.is_blank || status.replaces(self.status)
    }

    /// Returns whether an update has new endpoints for the incarnation that this node already
    /// knows.
    pub(crate) fn accepts_endpoints(&self, update: &Update) -> bool {
        if update.session != self.session || update.incarnation != self.status.incarnation {
            return false;
        }
        if self.has_published_endpoints() {
            return false;
        }
        match self.endpoints_state {
            EndpointsState::Current => false,
            EndpointsState::Older => update.endpoints != self.endpoints(),
            EndpointsState::Moved => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entry size matters: a simulation can have 10,000 nodes with 10,000 entries each.
    #[test]
    fn entry_is_small() {
        assert_eq!(size_of::<Option<Entry>>(), 64);
    }
}
