//! Tracks which of a member's addresses work and derives the addresses shown to users.
//!
//! A row changes only on an answer or a failed test, and never expires. `path::reachability`
//! schedules the tests.
//!
//! An answer proves that a probe has reached the member, but not whose address it was sent to: any
//! host can forward datagrams without the cookie. So services are offered at an address that the
//! member does not advertise only if the member [seems to be behind a
//! NAT](AddressTable::is_behind_nat).

use std::net::SocketAddr;

use crate::{Endpoints, Instant, Reachability};

/// The capacity of an address table. It fits a member's six advertised addresses, plus a few
/// addresses translated by NAT.
const MAX_ROWS: usize = 10;

/// The test results for one member's addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AddressTable {
    rows: Vec<Row>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Row {
    addr: SocketAddr,
    /// When the member last answered at this address.
    answered: Option<Instant>,
    /// The time of the first failed test since the last answer.
    failed: Option<Instant>,
}

impl AddressTable {
    pub(super) const EMPTY: &Self = &Self { rows: Vec::new() };

    pub(crate) fn note_answer(&mut self, addr: SocketAddr, now: Instant) {
        *self.row_mut(addr) = Row { addr, answered: Some(now), failed: None };
    }

    /// Records an answer at `addr` that came before any test.
    pub(super) fn note_earlier_answer(&mut self, addr: SocketAddr) {
        self.note_answer(addr, Instant::from_nanos(0));
    }

    pub(super) fn note_failure(&mut self, addr: SocketAddr, now: Instant) {
        self.row_mut(addr).failed.get_or_insert(now);
    }

    /// Drops the results that no longer hold after the member has changed its advertised addresses.
    pub(super) fn follow_move(&mut self, old: &Endpoints, new: &Endpoints) {
        if old.all().all(|addr| new.contains(addr)) && new.all().all(|addr| old.contains(addr)) {
            return;
        }
        let is_offered_at_nat = self.is_behind_nat(old) && self.working().next().is_some();
        self.rows.retain(|row| !old.contains(row.addr) || new.contains(row.addr));
        if !is_offered_at_nat {
            // Otherwise an address that has never worked would make the member look unreachable, or
            // behind a NAT, before its new addresses are tested.
            self.rows.retain(|row| row.answered.is_some() && new.contains(row.addr));
        }
    }

    /// Evicts the rows with the oldest answers until the table is within its capacity. The rows of
    /// advertised addresses stay, so that a stranger with many addresses cannot erase them.
    pub(super) fn trim(&mut self, advertised: &Endpoints) {
        while self.rows.len() > MAX_ROWS {
            let others = self.rows.iter().filter(|row| !advertised.contains(row.addr));
            let Some(&oldest) = others.min_by_key(|row| row.answered) else { return };
            self.rows.retain(|row| *row != oldest);
        }
    }

    /// Returns a copy with only the `advertised` addresses that work.
    pub(super) fn working_part(&self, advertised: &Endpoints) -> Self {
        let mut rows = self.rows.clone();
        rows.retain(|row| row.failed.is_none() && advertised.contains(row.addr));
        Self { rows }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the addresses that have answered and have not failed a test since.
    pub(crate) fn working(&self) -> impl Iterator<Item = SocketAddr> {
        self.rows.iter().filter(|row| row.failed.is_none()).map(|row| row.addr)
    }

    /// Returns the working addresses at which the member's services may be offered.
    fn usable(&self, advertised: &Endpoints) -> impl Iterator<Item = SocketAddr> {
        let is_behind_nat = self.is_behind_nat(advertised);
        self.working().filter(move |&addr| {
            is_behind_nat || advertised.contains(addr) || self.is_other_port(addr, advertised)
        })
    }

    /// Returns whether `addr` has the IP of an advertised address that has failed. It leads to no
    /// stranger, because services are offered at the IP alone.
    fn is_other_port(&self, addr: SocketAddr, advertised: &Endpoints) -> bool {
        advertised.all().any(|own| own.ip() == addr.ip() && self.has_failed(own))
    }

    /// Returns whether the `advertised` addresses have failed a whole test, and none of them has
    /// ever answered.
    fn is_behind_nat(&self, advertised: &Endpoints) -> bool {
        let mut rows = self.rows.iter().filter(|row| advertised.contains(row.addr)).peekable();
        rows.peek().is_some() && rows.all(|row| row.answered.is_none())
    }

    pub(crate) fn works(&self, addr: SocketAddr) -> bool {
        self.row(addr).is_some_and(|row| row.failed.is_none())
    }

    pub(super) fn has_only_an_answer_at(&self, addr: SocketAddr) -> bool {
        self.rows.len() == 1 && self.works(addr)
    }

    pub(crate) fn has_failed(&self, addr: SocketAddr) -> bool {
        self.row(addr).is_some_and(|row| row.failed.is_some())
    }

    pub(crate) fn has_answered_since(&self, addr: SocketAddr, time: Instant) -> bool {
        self.row(addr).is_some_and(|row| row.answered >= Some(time))
    }

    /// Returns the most recent time at which a previously working address failed.
    pub(crate) fn last_loss(&self) -> Option<Instant> {
        let lost = self.rows.iter().filter(|row| row.answered.is_some());
        lost.filter_map(|row| row.failed).max()
    }

    /// Returns whether no `advertised` address has answered or failed a test.
    pub(super) fn is_undecided(&self, advertised: &Endpoints) -> bool {
        advertised.all().all(|addr| self.row(addr).is_none())
    }

    pub(super) fn reachability(&self, advertised: &Endpoints) -> Reachability {
        if self.usable(advertised).next().is_some() {
            return Reachability::Reachable;
        }
        if advertised.all().any(|addr| self.has_failed(addr)) {
            return Reachability::Unreachable;
        }
        if advertised.all().count() > 1 || !self.is_empty() {
            Reachability::Unverified
        } else {
            Reachability::Reachable
        }
    }

    /// Returns the endpoints to show for a member with services. Services are offered at the first
    /// endpoint of each family, and the other advertised addresses follow as fallbacks.
    pub(super) fn offered(&self, advertised: &Endpoints) -> Endpoints {
        let best = self.best(advertised);
        let mut offered = Endpoints::default();
        for addr in advertised.all() {
            if best.contains(&addr) && offered.of_family(addr).is_none() {
                offered.set(addr);
            }
        }
        if offered.is_empty() {
            // No advertised address works, so fall back to the address of the member's NAT.
            let Some(&unadvertised) = best.first() else { return *advertised };
            offered.set(unadvertised);
        }
        for addr in advertised.all() {
            offered.add_last(addr);
        }
        offered
    }

    /// Returns the endpoints to show for a member without services. They keep their advertised
    /// order, except that a working address moves to the front if the first address has failed.
    pub(super) fn listed(&self, advertised: &Endpoints) -> Endpoints {
        let mut listed = *advertised;
        let Some(first) = advertised.all().next() else { return listed };
        if self.has_failed(first)
            && let Some(working) = advertised.all().find(|addr| self.works(*addr))
        {
            listed.put_first(working);
        }
        listed
    }

    /// Returns the usable addresses or, if there are none, the advertised addresses that worked
    /// most recently. Any other address may have been reassigned to a different host.
    fn best(&self, advertised: &Endpoints) -> Vec<SocketAddr> {
        let usable: Vec<SocketAddr> = self.usable(advertised).collect();
        if !usable.is_empty() {
            return usable;
        }
        let last_loss = self.last_loss();
        let mut lost = Vec::new();
        for row in &self.rows {
            let worked_last = row.answered.is_some() && row.failed == last_loss;
            if worked_last && advertised.contains(row.addr) {
                lost.push(row.addr);
            }
        }
        lost
    }

    fn row(&self, addr: SocketAddr) -> Option<&Row> {
        self.rows.iter().find(|row| row.addr == addr)
    }

    /// Returns the row for `addr`, inserting it if needed.
    fn row_mut(&mut self, addr: SocketAddr) -> &mut Row {
        if let Some(index) = self.rows.iter().position(|row| row.addr == addr) {
            return &mut self.rows[index];
        }
        self.rows.reserve_exact(1);
        self.rows.push(Row { addr, answered: None, failed: None });
        self.rows.last_mut().expect("a row was just added")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(text: &str) -> SocketAddr {
        SocketAddr::new(text.parse().expect("an address"), 4747)
    }

    fn advertised(all: &[&str]) -> Endpoints {
        let mut endpoints = Endpoints::default();
        for text in all {
            endpoints.add(addr(text));
        }
        endpoints
    }

    fn offered(table: &AddressTable, advertised: &Endpoints) -> Vec<String> {
        table.offered(advertised).iter().map(|addr| addr.ip().to_string()).collect()
    }

    fn at(nanos: u64) -> Instant {
        Instant::from_nanos(nanos)
    }

    #[test]
    fn advertised_address_is_preferred_over_nat_address() {
        let advertised = advertised(&["10.0.0.1", "10.1.0.1"]);
        let mut table = AddressTable::default();
        table.note_answer(addr("192.0.2.1"), at(1));
        assert_eq!(offered(&table, &advertised), ["10.0.0.1"], "the test is still running");
        table.note_failure(addr("10.0.0.1"), at(1));
        table.note_failure(addr("10.1.0.1"), at(1));
        assert_eq!(offered(&table, &advertised), ["192.0.2.1"]);
        table.note_failure(addr("192.0.2.1"), at(1));
        assert_eq!(offered(&table, &advertised), ["10.0.0.1"]);
        table.note_answer(addr("192.0.2.1"), at(1));
        table.note_answer(addr("10.1.0.1"), at(2));
        assert_eq!(offered(&table, &advertised), ["10.1.0.1"]);
        table.note_answer(addr("10.0.0.1"), at(3));
        assert_eq!(offered(&table, &advertised), ["10.0.0.1"]);
    }

    #[test]
    fn unreachable_member_keeps_the_addresses_that_worked_last() {
        let advertised = advertised(&["10.0.0.1", "fd00::1", "10.1.0.1"]);
        let mut table = AddressTable::default();
        assert_eq!(table.reachability(&advertised), Reachability::Unverified);
        table.note_answer(addr("10.1.0.1"), at(1));
        table.note_answer(addr("fd00::1"), at(1));
        table.note_failure(addr("10.0.0.1"), at(2));
        assert_eq!(offered(&table, &advertised), ["10.1.0.1", "fd00::1"]);

        table.note_failure(addr("fd00::1"), at(3));
        assert_eq!(offered(&table, &advertised), ["10.1.0.1"]);
        table.note_failure(addr("10.1.0.1"), at(4));
        table.note_failure(addr("fd00::1"), at(4));
        assert_eq!(offered(&table, &advertised), ["10.1.0.1"]);
        assert_eq!(table.reachability(&advertised), Reachability::Unreachable);
    }

    #[test]
    fn move_does_not_make_a_member_unreachable() {
        let (old, new) =
            (advertised(&["10.0.0.1", "fd00::1"]), advertised(&["10.0.0.2", "fd00::1"]));
        let mut table = AddressTable::default();
        table.note_answer(addr("10.0.0.1"), at(1));
        table.note_failure(addr("fd00::1"), at(2));
        table.follow_move(&old, &new);
        assert_eq!(table.reachability(&new), Reachability::Unverified);
    }

    #[test]
    fn stranger_is_not_offered_before_a_new_address_is_tested() {
        let (old, new) =
            (advertised(&["10.0.0.1", "fd00::1"]), advertised(&["10.0.0.2", "fd00::1"]));
        let mut table = AddressTable::default();
        table.note_answer(addr("10.0.0.1"), at(1));
        table.note_answer(addr("192.0.2.1"), at(2));
        table.note_answer(SocketAddr::from(([10, 0, 0, 1], 14747)), at(2));
        table.note_failure(addr("10.0.0.1"), at(3));
        table.note_failure(addr("fd00::1"), at(3));
        table.follow_move(&old, &new);
        table.note_answer(addr("192.0.2.1"), at(4));
        assert_eq!(offered(&table, &new), ["10.0.0.2", "fd00::1"]);
    }

    #[test]
    fn move_does_not_hide_that_another_address_has_answered() {
        let (old, new) =
            (advertised(&["10.0.0.1", "fd00::1"]), advertised(&["10.0.0.1", "fd00::2"]));
        let mut table = AddressTable::default();
        table.note_answer(addr("10.0.0.1"), at(1));
        table.note_answer(addr("fd00::1"), at(1));
        table.note_failure(addr("10.0.0.1"), at(2));
        table.follow_move(&old, &new);
        table.note_answer(addr("192.0.2.1"), at(3));
        table.note_failure(addr("10.0.0.1"), at(4));
        table.note_failure(addr("fd00::2"), at(4));
        assert_eq!(table.reachability(&new), Reachability::Unreachable);
    }

    #[test]
    fn member_stays_offered_at_its_nat_when_it_gains_an_address() {
        let (old, new) = (advertised(&["10.0.0.1"]), advertised(&["10.0.0.1", "10.1.0.1"]));
        let mut table = AddressTable::default();
        table.note_answer(addr("192.0.2.1"), at(1));
        table.note_failure(addr("10.0.0.1"), at(2));
        table.follow_move(&old, &new);
        assert_eq!(offered(&table, &new), ["192.0.2.1"]);
    }

    #[test]
    fn other_port_of_an_advertised_address_is_no_stranger() {
        let advertised = advertised(&["10.0.0.1"]);
        let mut table = AddressTable::default();
        table.note_answer(addr("10.0.0.1"), at(1));
        table.note_answer(SocketAddr::from(([10, 0, 0, 1], 14747)), at(2));
        table.note_failure(addr("10.0.0.1"), at(3));
        assert_eq!(table.reachability(&advertised), Reachability::Reachable);
    }

    #[test]
    fn full_table_keeps_the_advertised_addresses() {
        let advertised = advertised(&["10.0.0.1"]);
        let mut table = AddressTable::default();
        table.note_answer(addr("10.0.0.1"), at(1));
        for port in 1..100 {
            table.note_answer(SocketAddr::from(([192, 0, 2, 1], port)), at(2));
            table.trim(&advertised);
        }
        assert_eq!(table.rows.len(), MAX_ROWS);
        assert!(table.works(addr("10.0.0.1")));
    }
}
