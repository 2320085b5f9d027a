//! Compact storage for a member's advertised addresses, gossip path, last source address and
//! address test results.
//!
//! The member table can have 10,000 entries, and most members have a single working IPv4 address.
//! That case takes 16 bytes instead of 280.

use std::net::{SocketAddr, SocketAddrV4};

use super::AddressTable;
use crate::{Endpoints, Instant};

/// The compact form of an [`AddressSet`], as stored in the member table.
#[derive(Clone, Debug)]
pub(super) enum Addresses {
    /// The common case: a single advertised IPv4 address.
    Simple {
        advertised: SocketAddrV4,
        /// Whether `advertised` is also the member's validated path.
        is_path: bool,
    },
    Other(Box<AddressSet>),
}

/// Everything that this node knows about a member's addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AddressSet {
    /// The addresses that the member advertises.
    pub(super) endpoints: Endpoints,
    /// The address at which the member last answered this node. Never gossiped.
    pub(super) path: Option<SocketAddr>,
    /// The member's latest unvalidated source address, and when it was seen.
    pub(super) seen: Option<(SocketAddr, Instant)>,
    pub(super) table: AddressTable,
    /// Whether this node has warned that it offers the member at an unadvertised address.
    pub(super) has_warned: bool,
    /// The share of pings that the member does not answer, if this node has found it lossy.
    pub(super) loss_percent: Option<u8>,
}

impl AddressSet {
    /// Changes the test results.
    pub(super) fn change_table(&mut self, change: impl FnOnce(&mut AddressTable)) {
        self.start_table();
        change(&mut self.table);
        self.table.trim(&self.endpoints);
    }

    pub(super) fn set_path(&mut self, path: SocketAddr) {
        self.start_table();
        self.path = Some(path);
    }

    /// Drops test results that say no more than the path does, so that the set is compact again.
    pub(super) fn end_test(&mut self) {
        if self.only_address().is_some_and(|addr| self.table.has_only_an_answer_at(addr)) {
            self.table = AddressTable::default();
        }
    }

    /// While a member's only address is its path, its answers are not recorded, to save memory.
    /// This makes up for that, before a test result, a new path or a new address hides them.
    fn start_table(&mut self) {
        if let Some(addr) = self.only_address()
            && self.table.is_empty()
        {
            self.table.note_earlier_answer(addr);
        }
    }

    /// Returns the path, if it is the only address that the member advertises.
    fn only_address(&self) -> Option<SocketAddr> {
        self.path.filter(|&path| self.endpoints == Endpoints::one(path))
    }

    /// Replaces the advertised addresses and discards the test results that no longer hold.
    pub(super) fn set_endpoints(&mut self, endpoints: Endpoints) {
        if endpoints == self.endpoints {
            return;
        }
        self.start_table();
        let old = std::mem::replace(&mut self.endpoints, endpoints);
        self.table.follow_move(&old, &endpoints);
    }
}

impl From<AddressSet> for Addresses {
    fn from(all: AddressSet) -> Self {
        if let Some(advertised) = all.endpoints.v4 {
            for is_path in [false, true] {
                if simple(advertised, is_path) == all {
                    return Self::Simple { advertised, is_path };
                }
            }
        }
        Self::Other(Box::new(all))
    }
}

/// Expands [`Addresses::Simple`] into a full address set.
fn simple(advertised: SocketAddrV4, is_path: bool) -> AddressSet {
    let advertised = SocketAddr::V4(advertised);
    let path = if is_path { Some(advertised) } else { None };
    AddressSet { endpoints: Endpoints::one(advertised), path, ..AddressSet::default() }
}

impl Addresses {
    pub(super) fn all(&self) -> AddressSet {
        match self {
            Self::Simple { advertised, is_path } => simple(*advertised, *is_path),
            Self::Other(all) => AddressSet::clone(all),
        }
    }

    pub(super) fn endpoints(&self) -> Endpoints {
        match self {
            Self::Simple { advertised, .. } => Endpoints::one((*advertised).into()),
            Self::Other(all) => all.endpoints,
        }
    }

    pub(super) fn path(&self) -> Option<SocketAddr> {
        match self {
            Self::Simple { advertised, is_path: true } => Some((*advertised).into()),
            Self::Simple { is_path: false, .. } => None,
            Self::Other(all) => all.path,
        }
    }

    pub(super) fn seen(&self) -> Option<(SocketAddr, Instant)> {
        match self {
            Self::Simple { .. } => None,
            Self::Other(all) => all.seen,
        }
    }

    pub(super) fn loss_percent(&self) -> Option<u8> {
        match self {
            Self::Simple { .. } => None,
            Self::Other(all) => all.loss_percent,
        }
    }

    pub(super) fn table(&self) -> &AddressTable {
        match self {
            Self::Simple { .. } => AddressTable::EMPTY,
            Self::Other(all) => &all.table,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compact_addresses_round_trip() {
        let v4: SocketAddr = "10.0.0.1:4747".parse().expect("valid");
        let other: SocketAddr = "10.0.0.2:4747".parse().expect("valid");
        let mut both = Endpoints::one(v4);
        both.add("[2001:db8::1]:4747".parse().expect("valid"));
        let mut answered = AddressTable::default();
        answered.note_answer(v4, Instant::from_nanos(7));
        let mut simple = 0;
        for endpoints in [Endpoints::default(), Endpoints::one(v4), both] {
            for path in [None, Some(v4), Some(other)] {
                for table in [AddressTable::default(), answered.clone()] {
                    for seen in [None, Some((other, Instant::from_nanos(7)))] {
                        let table = table.clone();
                        let all =
                            AddressSet { endpoints, path, seen, table, ..AddressSet::default() };
                        let stored = Addresses::from(all.clone());
                        simple += usize::from(matches!(stored, Addresses::Simple { .. }));
                        assert_eq!(stored.all(), all);
                        assert_eq!((stored.endpoints(), stored.path()), (endpoints, path));
                    }
                }
            }
        }
        assert_eq!(simple, 2);
        assert_eq!(size_of::<Addresses>(), 16);
    }
}
