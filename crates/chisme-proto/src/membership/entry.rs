//! One member in the table: its identity, its addresses, and what this node knows of it.

use std::net::SocketAddr;
use std::sync::Arc;

use super::AddressTable;
use super::addresses::{AddressSet, Addresses};
use crate::types::{ESTABLISHED_AFTER, Flags, Id, Index, NameHash, ShortId, Status};
use crate::wire::{Origin, Published, Update};
use crate::{Endpoints, Instant, MemberState, NodeName, Reachability, Session};

/// Whether the endpoints of a member belong to its present incarnation. A member that moves raises its incarnation, and that
/// may arrive before the broadcast with the new endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndpointsState {
    Current,
    /// The incarnation came without endpoints, as in foca's gossip.
    Older,
    /// The same, and a datagram of the member has shown that it has moved. The neighbours have yet to hear of that.
    Moved,
}

/// Whether this node has the record of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordState {
    /// This node has a version of the record, or the member has published none.
    Known,
    /// The member is up, and users do not see it until its record arrives.
    Awaited,
    /// The record has not arrived in time, or was refused or dropped.
    Unknown,
}

/// A member, under the newest session that this node has accepted.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The two parts of its [`Id`]. Apart, they need no padding, and an entry fits a cache line.
    pub(super) session: Session,
    pub(super) index: Index,
    pub(crate) name: NodeName,
    addresses: Addresses,
    /// Whether it is suspected, and the kernel of its host answers.
    pub(super) is_busy: bool,
    pub(crate) status: Status,
    /// Whether this process has answered this node, so that no other member can have invented it.
    pub(crate) has_answered: bool,
    /// Whether nothing is known of the member yet, so that any status counts.
    pub(super) is_blank: bool,
    pub(super) endpoints_state: EndpointsState,
    /// The record of this session, if the member has one and this node knows it.
    pub(crate) record: Option<Arc<Published>>,
    pub(super) record_state: RecordState,
    /// Whether the process listens for lifelines.
    pub(crate) accepts_lifelines: bool,
    /// Whether the process was already established at `since`.
    pub(super) was_established: bool,
    /// The state that users saw last; none if the member was never up.
    pub(super) shown: Option<MemberState>,
    /// Since when this process is up, or is not. A suspicion does not change that.
    pub(crate) since: Instant,
}

impl Entry {
    /// A member of which nothing is known yet.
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
            accepts_lifelines: false,
            was_established: false,
            shown: None,
            since: Instant::default(),
        }
    }

    /// Takes over an update that this entry [accepts](Self::accepts). Its endpoints count if the session or the incarnation is
    /// new: only the member itself begins one.
    pub(super) fn apply(&mut self, id: Id, status: Status, endpoints: Option<Endpoints>) {
        let is_new_process = id.session != self.session;
        let is_newer = is_new_process || status.incarnation > self.status.incarnation;
        if let Some(endpoints) = endpoints
            && (is_newer || self.endpoints().is_empty())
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
            // It stays down. The member has refuted the earlier incarnations.
            self.status.incarnation = status.incarnation.max(old_status.incarnation);
        }
    }

    /// The member is another process now, which has not answered yet.
    fn forget_process(&mut self) {
        self.has_answered = false;
        self.record = None;
        self.record_state = RecordState::Known;
        let endpoints = self.endpoints();
        self.addresses = AddressSet { endpoints, ..AddressSet::default() }.into();
    }

    /// Takes the flags of a process that has come up, or is new here.
    pub(super) fn set_flags(&mut self, flags: Flags) {
        self.accepts_lifelines = flags.accepts_lifelines;
        self.was_established |= flags.is_established;
        if flags.has_record && self.record.is_none() {
            self.record_state = RecordState::Unknown;
        }
    }

    fn flags(&self, now: Instant) -> Flags {
        Flags {
            has_record: !self.is_known_to_have_no_record(),
            accepts_lifelines: self.accepts_lifelines,
            is_established: self.is_established(now),
        }
    }

    /// Returns whether the process is known to have run for over [`ESTABLISHED_AFTER`].
    pub(crate) fn is_established(&self, now: Instant) -> bool {
        self.was_established || now - self.since > ESTABLISHED_AFTER
    }

    pub(crate) fn is_known_to_have_no_record(&self) -> bool {
        self.record.is_none() && self.record_state == RecordState::Known
    }

    pub(crate) fn is_record_awaited(&self) -> bool {
        self.record_state == RecordState::Awaited
    }

    /// Returns the memory that the record takes, in bytes.
    pub(super) fn record_memory(&self) -> usize {
        self.record.as_ref().map_or(0, |published| published.memory_size)
    }

    /// Returns the addresses that the member names.
    pub(crate) fn endpoints(&self) -> Endpoints {
        self.addresses.endpoints()
    }

    /// Returns the address at which this process has answered this node last. Others do not hear of it.
    pub(crate) fn path(&self) -> Option<SocketAddr> {
        self.addresses.path()
    }

    /// Returns which addresses of the member answer this node.
    pub(crate) fn address_table(&self) -> &AddressTable {
        self.addresses.table()
    }

    /// Returns the last other address from which a datagram of this process came, and when.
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

    /// Up, and not suspected.
    pub(crate) fn is_alive(&self) -> bool {
        self.state() == MemberState::Alive
    }

    /// Returns the version of the record that this node knows, or 0.
    pub(crate) fn version(&self) -> u64 {
        self.record.as_ref().map_or(0, |published| published.version)
    }

    /// Returns whether a member may be at this address: it names the address, or answers there.
    pub(crate) fn is_at(&self, addr: SocketAddr) -> bool {
        self.path() == Some(addr) || self.endpoints().contains(addr)
    }

    /// Returns the path of the member, if the member names that address itself.
    pub(crate) fn named_path(&self) -> Option<SocketAddr> {
        self.path().filter(|path| self.endpoints().contains(*path))
    }

    /// Returns the endpoints of the member in the order in which it answers this node.
    pub(crate) fn reachable(&self) -> Endpoints {
        let mut endpoints = self.endpoints();
        if let Some(path) = self.named_path() {
            endpoints.put_first(path);
        }
        endpoints
    }

    /// Returns the endpoints for users. The member's services are offered at the first ones.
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

    /// Returns whether the member may be at more than one address.
    pub(crate) fn has_several_addresses(&self) -> bool {
        self.endpoints().all().count() > 1 || self.path() != self.named_path()
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        self.reachability() == Reachability::Unreachable
    }

    pub(crate) fn reachability(&self) -> Reachability {
        if !self.has_services() {
            return Reachability::Reachable;
        }
        self.address_table().reachability(&self.endpoints())
    }

    pub(crate) fn origin(&self) -> Origin {
        Origin { hash: self.hash(), session: self.session }
    }

    pub(crate) fn short_id(&self) -> ShortId {
        ShortId::new(self.hash(), self.session)
    }

    /// Returns an update that says this of the member.
    pub(crate) fn update_with(&self, status: Status, now: Instant) -> Update {
        Update::new(self.name.clone(), self.session, self.endpoints(), status)
            .with_flags(self.flags(now))
    }

    /// Returns whether an update replaces what this node knows of the member.
    pub(crate) fn accepts(&self, session: Session, status: Status) -> bool {
        if session != self.session {
            return session > self.session;
        }
        self.is_blank || status.replaces(self.status)
    }

    /// Returns whether an update has new endpoints for the incarnation that this node already knows.
    pub(crate) fn accepts_endpoints(&self, update: &Update) -> bool {
        if update.session != self.session || update.incarnation != self.status.incarnation {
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

    /// The member table of a node may have 10,000 entries, and a simulation 10,000 such nodes.
    #[test]
    fn entry_is_small() {
        assert_eq!(size_of::<Option<Entry>>(), 64);
    }
}
