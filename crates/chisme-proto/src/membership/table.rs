//! The member table: name, status, addresses and record of each other member.
//!
//! [`Members::apply`] is the only way to change the status of a member. It follows the rule of precedence in
//! `types::status`, keeps the digests and the published view (`events`), and says what has changed.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;

use super::addresses::AddressSet;
use super::awaited::Awaited;
use super::entry::{EndpointsState, RecordState};
use super::events::events;
use super::hash_order::{List, Order, Position, grow};
use super::{Churn, Entry};
use crate::types::{BucketSet, Digests, Flags, Id, Index, NameHash, Progress, ShortId, Status};
use crate::wire::Update;
use crate::{
    DownCause, Endpoints, Event, Instant, MemberState, MemberView, NodeName, Reachability, Record,
    Session,
};

/// How often a random member is drawn until its path is known.
const MAX_PATH_DRAWS: usize = 4;

/// How many places are drawn before all members are searched.
const MAX_RANDOM_DRAWS: usize = 32;

/// What may come with a new status.
#[derive(Debug, Default)]
pub(crate) struct Details {
    /// They count if the session or the incarnation is new: only the member itself begins one.
    pub(crate) endpoints: Option<Endpoints>,
    /// It counts if the member goes down.
    pub(crate) cause: Option<DownCause>,
    /// The number of the last message, if the member has left.
    pub(crate) last_number: Option<u64>,
    /// They count if the process is new here, or was not up.
    pub(crate) flags: Option<Flags>,
    /// The other member that has reported the status, and is likely to have the record.
    pub(crate) reporter: Option<Id>,
}

/// A change of the status of a member.
#[derive(Debug)]
pub(crate) struct StatusChange {
    pub(crate) id: Id,
    pub(crate) status: Status,
    pub(crate) was_up: bool,
    /// The state of the name before, in whatever session. None if the name is new here.
    pub(crate) previous_state: Option<MemberState>,
    /// The process that had the name before. It is the same one, unless the member has restarted.
    pub(crate) previous: ShortId,
    /// Whether the member names other endpoints than before.
    pub(crate) has_moved: bool,
    /// Whether the set of members that are up has changed. Their sessions belong to it.
    pub(crate) changes_who_is_up: bool,
    /// Whether this node had not heard of this session before.
    pub(crate) is_new_process: bool,
    /// The events that tell users of it.
    pub(crate) events: Vec<Event>,
}

/// All members but this node.
#[derive(Debug, Default)]
pub(crate) struct Members {
    /// All members by name hash.
    order: Order,
    /// The members by place. Place 0 stays empty: it belongs to this node.
    entries: Vec<Option<Entry>>,
    /// Places that are empty, each with its next index.
    free: Vec<Index>,
    /// The number of members that are up.
    up: usize,
    /// The most members that were ever up at the same time.
    pub(super) peak: usize,
    /// The number of those up that have answered this node.
    answered: usize,
    /// The digests of all that are up.
    digests: Digests,
    /// The members that are down or have left, each with the value that `tombstone_clock` had then.
    pub(super) tombstones: BTreeMap<Index, u64>,
    /// Why members are down. In an entry, this would double its size.
    pub(super) causes: BTreeMap<Index, DownCause>,
    /// The checkpoints of the members that have published messages. An entry has no room for them either.
    checkpoints: BTreeMap<Index, u64>,
    /// How often a member was found down or left.
    pub(super) tombstone_clock: u64,
    pub(super) awaited: Awaited,
    /// The addresses of this node's host.
    host_addresses: Vec<IpAddr>,
    /// The memory of the records of members that are up, and of the other records, in bytes.
    pub(super) up_record_memory: usize,
    pub(super) departed_record_memory: usize,
    pub(crate) churn: Churn,
}

impl Members {
    pub(crate) fn new() -> Self {
        Self { entries: vec![None], ..Self::default() }
    }

    /// Returns the number of members that are up, without this node.
    pub(crate) const fn up(&self) -> usize {
        self.up
    }

    /// Returns the number of members up that have answered this node.
    pub(crate) const fn answered(&self) -> usize {
        self.answered
    }

    /// Returns the number of members in any state.
    pub(crate) const fn len(&self) -> usize {
        self.order.len()
    }

    /// Returns the digests of all members that are up, without this node.
    pub(crate) const fn digests_of_others(&self) -> &Digests {
        &self.digests
    }

    pub(crate) fn find(&self, hash: NameHash) -> Option<&Entry> {
        for index in self.order.list(hash).candidates() {
            if let Some(entry) = self.at(index)
                && entry.hash() == hash
            {
                return Some(entry);
            }
        }
        None
    }

    /// Returns the updates that would change the table. Most updates come several times.
    ///
    /// A large table is seldom in the cache. So each step is done for all updates before the next step: then the processor
    /// fetches their memory side by side.
    pub(crate) fn new_among<'a>(
        &self,
        updates: impl Iterator<Item = &'a Update>,
    ) -> Vec<&'a Update> {
        let updates: Vec<&Update> = updates.collect();
        let lists: Vec<List<'_>> = updates.iter().map(|one| self.order.list(one.hash())).collect();
        let indices: Vec<Option<Index>> = lists.iter().map(List::first_candidate).collect();
        let entries: Vec<Option<&Entry>> = indices.iter().map(|index| self.at((*index)?)).collect();
        let mut new_updates = Vec::with_capacity(updates.len());
        for (update, mut entry) in updates.into_iter().zip(entries) {
            if entry.is_some_and(|entry| entry.hash() != update.hash()) {
                // Another name has the same prefix.
                entry = self.find(update.hash());
            }
            if entry.is_none_or(|entry| {
                entry.accepts(update.session, update.status()) || entry.accepts_endpoints(update)
            }) {
                new_updates.push(update);
            }
        }
        new_updates
    }

    /// Returns a member if this node knows it in this session.
    pub(crate) fn in_session(&self, hash: NameHash, session: Session) -> Option<&Entry> {
        self.find(hash).filter(|entry| entry.session == session)
    }

    /// Returns the process that a message names, if this node knows it.
    pub(crate) fn named(&self, id: ShortId) -> Option<&Entry> {
        for index in self.order.list_with_prefix(id.hash_prefix()).candidates() {
            if let Some(entry) = self.at(index)
                && entry.short_id() == id
            {
                return Some(entry);
            }
        }
        None
    }

    /// Returns why a member is down.
    pub(crate) fn cause(&self, entry: &Entry) -> Option<&DownCause> {
        self.causes.get(&entry.index)
    }

    /// Returns what a member has published, as far as this node knows.
    pub(crate) fn progress(&self, entry: &Entry) -> Progress {
        let checkpoint = self.checkpoints.get(&entry.index).copied().unwrap_or(0);
        Progress { version: entry.version(), checkpoint }
    }

    /// Returns an update that tells others of a member.
    pub(crate) fn update_about(&self, entry: &Entry, now: Instant) -> Update {
        let last_number = self.progress(entry).checkpoint;
        let update = entry.update_with(entry.status, now).with_last_number(last_number);
        match self.cause(entry) {
            Some(cause) => update.with_cause(cause.clone()),
            None => update,
        }
    }

    /// Returns where a name hash belongs in the order.
    fn position(&self, hash: NameHash) -> Position {
        self.order.position(hash, |index| self.hash_at(index) < hash)
    }

    /// Returns the name hash of a member that is in the order.
    fn hash_at(&self, index: Index) -> NameHash {
        self.at(index).expect("the order has only members of the table").hash()
    }

    pub(crate) fn at(&self, index: Index) -> Option<&Entry> {
        self.entries.get(index.place())?.as_ref().filter(|entry| entry.index == index)
    }

    pub(super) fn at_mut(&mut self, index: Index) -> Option<&mut Entry> {
        self.entries.get_mut(index.place())?.as_mut().filter(|entry| entry.index == index)
    }

    /// Returns the entry with exactly this identity, session included.
    pub(crate) fn exactly(&self, id: &Id) -> Option<&Entry> {
        self.at(id.index).filter(|entry| entry.id() == *id)
    }

    /// Returns how many places there are: those of members, and some that are empty.
    pub(crate) const fn places(&self) -> usize {
        self.entries.len()
    }

    /// Returns all members by name hash.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.order.iter().filter_map(|index| self.at(index))
    }

    /// Returns the members in these buckets with `above` < name hash <= `up_to`, by name hash.
    pub(crate) fn within(
        &self,
        buckets: BucketSet,
        above: Option<NameHash>,
        up_to: NameHash,
    ) -> impl Iterator<Item = &Entry> {
        let first = self.position(above.unwrap_or_default());
        let candidates = self.order.in_buckets(buckets, first, up_to);
        let entries = candidates.filter_map(|index| self.at(index));
        // `None` is less than any hash.
        entries.filter(move |entry| Some(entry.hash()) > above && entry.hash() <= up_to)
    }

    /// Returns all by name hash, from the one above `hash` on, and then the others.
    pub(crate) fn after(&self, hash: NameHash) -> impl DoubleEndedIterator<Item = &Entry> {
        let above = self.order.position(hash, |index| self.hash_at(index) <= hash);
        self.order.ring_from(above).filter_map(|index| self.at(index))
    }

    /// Returns those that are up, in the order of [`after`](Self::after).
    pub(crate) fn up_after(&self, hash: NameHash) -> impl DoubleEndedIterator<Item = &Entry> {
        self.after(hash).filter(|entry| entry.is_up())
    }

    /// Returns a random member among those that are wanted, each with the same chance.
    fn random(&self, rng: &mut ChaCha8Rng, wanted: impl Fn(&Entry) -> bool) -> Option<&Entry> {
        let all: Vec<&Entry> =
            self.entries.iter().flatten().filter(|entry| wanted(entry)).collect();
        all.choose(rng).copied()
    }

    /// Returns a random member that is up, preferably one with a path: this node can send to it at once.
    pub(crate) fn random_reached(&self, rng: &mut ChaCha8Rng) -> Option<&Entry> {
        if self.up == 0 {
            return None;
        }
        let mut chosen = None;
        for _ in 0..MAX_PATH_DRAWS {
            chosen = self.random_up(rng);
            if chosen.is_some_and(|entry| entry.path().is_some()) {
                break;
            }
        }
        chosen
    }

    /// Returns a random member that is up. Most places have one, so it draws places until it finds one.
    fn random_up(&self, rng: &mut ChaCha8Rng) -> Option<&Entry> {
        for _ in 0..MAX_RANDOM_DRAWS {
            let entry = self.entries[rng.random_range(..self.entries.len())].as_ref();
            if entry.is_some_and(Entry::is_up) {
                return entry;
            }
        }
        self.random(rng, Entry::is_up)
    }

    /// Makes a place for a name that has none. Nothing is known of the member until an update is applied.
    pub(crate) fn insert(&mut self, name: NodeName, session: Session, endpoints: Endpoints) -> Id {
        grow(&mut self.entries);
        let index = match self.free.pop() {
            Some(index) => index,
            None => {
                let place = u32::try_from(self.entries.len()).expect("members are bounded");
                self.entries.push(None);
                Index::first(place)
            }
        };
        let hash = NameHash::of(&name);
        self.order.insert(self.position(hash), hash, index);
        let id = Id { session, index };
        self.entries[index.place()] = Some(Entry::new(id, name, endpoints));
        id
    }

    /// Applies an update about `id`, unless what is known has precedence.
    pub(crate) fn apply(
        &mut self,
        id: Id,
        status: Status,
        Details { endpoints, cause, last_number, flags, .. }: Details,
        now: Instant,
    ) -> Option<StatusChange> {
        let entry = self.at(id.index)?;
        if !entry.accepts(id.session, status) {
            return None;
        }
        let old_session = entry.session;
        let old_endpoints = entry.endpoints();
        let previous = entry.short_id();
        let old_view = self.view(entry);
        let was_up = entry.is_up();
        let is_blank = entry.is_blank;
        let previous_state = if is_blank { None } else { Some(entry.state()) };
        let is_new_process = is_blank || old_session != id.session;
        let is_join = status.is_up() && is_new_process;
        let is_leave = was_up && status.state == MemberState::Left;
        if is_join || is_leave {
            self.churn.count(self.up, now);
        }
        if status.is_up() {
            self.tombstones.remove(&id.index);
        } else if was_up || is_blank {
            self.tombstone_clock += 1;
            self.tombstones.insert(id.index, self.tombstone_clock);
        }
        if status.state != MemberState::Down || old_session != id.session {
            self.causes.remove(&id.index);
        }
        if let Some(cause) = cause {
            self.causes.entry(id.index).or_insert(cause);
        }
        self.uncount(id.index);
        if is_new_process {
            self.checkpoints.remove(&id.index);
        }
        let changes_who_is_up = old_session != id.session || was_up != status.is_up();
        if changes_who_is_up {
            self.end_wait(id.index);
        }
        let entry = self.at_mut(id.index)?;
        // `since` may be reset below.
        entry.was_established = !is_new_process && entry.is_established(now);
        entry.apply(id, status, endpoints);
        if changes_who_is_up || is_blank {
            entry.since = now;
        }
        if let Some(flags) = flags
            && (is_new_process || !was_up)
        {
            entry.set_flags(flags);
        }
        let lacks_record = entry.record_state == RecordState::Unknown;
        self.count(id.index);
        if let Some(number) = last_number {
            self.raise_checkpoint(&id, number);
        }
        self.peak = self.peak.max(self.up);
        let entry = self.at(id.index)?;
        let status = entry.status;
        let has_moved = entry.endpoints() != old_endpoints;
        let events = if changes_who_is_up && status.is_up() && lacks_record {
            self.await_record(id.index, old_view, now)
        } else {
            self.publish(id.index, old_view)
        };
        Some(StatusChange {
            id,
            status,
            was_up,
            previous_state,
            previous,
            has_moved,
            changes_who_is_up,
            is_new_process,
            events,
        })
    }

    /// A member says that these of its endpoints come first. Returns what users are told of it.
    pub(crate) fn follow(&mut self, id: &Id, firsts: &Endpoints) -> Vec<Event> {
        let Some(entry) = self.exactly(id) else { return Vec::new() };
        let mut endpoints = entry.endpoints();
        endpoints.follow(firsts);
        self.set_endpoints(id, endpoints)
    }

    /// A member names all its endpoints. Returns what users are told of it.
    pub(crate) fn set_endpoints(&mut self, id: &Id, all: Endpoints) -> Vec<Event> {
        let Some(entry) = self.exactly(id) else { return Vec::new() };
        if entry.endpoints() == all || all.is_empty() {
            return Vec::new();
        }
        let old_view = self.view(entry);
        self.change_addresses(id, |addresses| addresses.set_endpoints(all));
        if let Some(entry) = self.at_mut(id.index)
            && entry.endpoints_state == EndpointsState::Older
        {
            entry.endpoints_state = EndpointsState::Moved;
        }
        self.publish(id.index, old_view)
    }

    /// The endpoints of a member are those of its present incarnation.
    pub(crate) fn confirm_endpoints(&mut self, id: &Id) {
        if let Some(entry) = self.at_mut(id.index) {
            entry.endpoints_state = EndpointsState::Current;
        }
    }

    /// Gossip to a member goes to `path` from now on.
    pub(crate) fn set_path(&mut self, id: &Id, path: SocketAddr) {
        if self.exactly(id).is_some_and(|entry| entry.path() != Some(path)) {
            self.change_addresses(id, |all| all.path = Some(path));
        }
    }

    /// A member has answered at this address. Returns what users are told.
    pub(crate) fn confirm_address(
        &mut self,
        id: &Id,
        addr: SocketAddr,
        now: Instant,
    ) -> Vec<Event> {
        self.publish_addresses(id, |all| all.table.note_answer(addr, now))
    }

    /// These addresses of a member have failed a test. Returns what users are told.
    pub(crate) fn fail_addresses(
        &mut self,
        id: &Id,
        addrs: &[SocketAddr],
        now: Instant,
    ) -> Vec<Event> {
        self.publish_addresses(id, |all| {
            for &addr in addrs {
                all.table.note_failure(addr, now);
            }
        })
    }

    /// This host has these addresses. Returns what users are told of the members on it.
    pub(crate) fn set_host_addresses(&mut self, ips: &[IpAddr]) -> Vec<Event> {
        let up = self.iter().filter(|entry| entry.is_up());
        let old_views: Vec<_> = up.map(|entry| (entry.id().index, self.view(entry))).collect();
        self.host_addresses = ips.to_vec();
        let mut events = Vec::new();
        for (index, old_view) in old_views {
            events.extend(self.publish(index, old_view));
        }
        events
    }

    /// Changes the addresses of a member, and returns what users are told of it.
    fn publish_addresses(&mut self, id: &Id, change: impl FnOnce(&mut AddressSet)) -> Vec<Event> {
        let Some(entry) = self.exactly(id) else { return Vec::new() };
        let old_view = self.view(entry);
        self.change_addresses(id, change);
        self.publish(id.index, old_view)
    }

    /// A datagram of a member came from an address at which it has not answered.
    pub(crate) fn set_seen(&mut self, id: &Id, from: SocketAddr, now: Instant) {
        self.change_addresses(id, |all| all.seen = Some((from, now)));
    }

    /// Notes that a member has answered this node.
    pub(crate) fn note_answer(&mut self, id: &Id) {
        if self.exactly(id).is_some_and(|entry| !entry.has_answered) {
            self.change(id.index, |entry| entry.has_answered = true);
        }
    }

    /// Changes the addresses of a member. Neither counts nor digests depend on them.
    fn change_addresses(&mut self, id: &Id, change: impl FnOnce(&mut AddressSet)) {
        if let Some(entry) = self.at_mut(id.index) {
            entry.change_addresses(change);
        }
    }

    /// Changes an entry, and counts it as what it is then.
    pub(super) fn change(&mut self, index: Index, change: impl FnOnce(&mut Entry)) {
        self.uncount(index);
        if let Some(entry) = self.at_mut(index) {
            change(entry);
        }
        self.count(index);
    }

    /// Counts a member. Of a member that is not up, only the record counts.
    fn count(&mut self, index: Index) {
        let Some(entry) = self.at(index) else { return };
        let memory = entry.record_memory();
        if !entry.is_up() {
            self.departed_record_memory += memory;
            return;
        }
        let hash = entry.hash();
        let session = entry.session;
        let progress = self.progress(entry);
        let answered = usize::from(entry.has_answered);
        self.up += 1;
        self.up_record_memory += memory;
        self.answered += answered;
        self.digests.add(hash, session, progress);
    }

    /// Takes a member out of all counts.
    fn uncount(&mut self, index: Index) {
        let Some(entry) = self.at(index) else { return };
        let memory = entry.record_memory();
        if !entry.is_up() {
            self.departed_record_memory -= memory;
            return;
        }
        let hash = entry.hash();
        let session = entry.session;
        let progress = self.progress(entry);
        let answered = usize::from(entry.has_answered);
        self.up -= 1;
        self.up_record_memory -= memory;
        self.answered -= answered;
        self.digests.subtract(hash, session, progress);
    }

    /// Forgets a member.
    pub(crate) fn remove(&mut self, index: Index) {
        self.uncount(index);
        let Some(hash) = self.at(index).map(Entry::hash) else { return };
        self.order.remove(self.position(hash));
        self.entries[index.place()] = None;
        self.tombstones.remove(&index);
        self.causes.remove(&index);
        self.checkpoints.remove(&index);
        self.free.push(index.next());
    }

    /// A member has published messages up to this number. Returns whether that is new.
    pub(crate) fn raise_checkpoint(&mut self, id: &Id, number: u64) -> bool {
        if self.exactly(id).is_none_or(|entry| number <= self.progress(entry).checkpoint) {
            return false;
        }
        self.uncount(id.index);
        self.checkpoints.insert(id.index, number);
        self.count(id.index);
        true
    }
}

/// What users see.
impl Members {
    /// Returns the view of a member that users saw last; none if it was never up.
    pub(crate) fn view(&self, entry: &Entry) -> Option<MemberView> {
        if entry.is_record_awaited() {
            return self.awaited.view_before(entry.index);
        }
        let state = entry.shown?;
        let record = match &entry.record {
            Some(known) => Arc::clone(&known.record),
            None => Record::nothing(),
        };
        let down_cause = if state == MemberState::Down { self.cause(entry).cloned() } else { None };
        let endpoints = entry.offered();
        Some(MemberView {
            name: entry.name.clone(),
            state,
            session: entry.session,
            endpoints,
            reachability: if state.is_up() {
                entry.reachability()
            } else {
                Reachability::default()
            },
            host_ip: None,
            is_on_this_host: !entry.is_unreachable() && self.is_on_this_host(&endpoints),
            is_busy: entry.is_busy,
            is_forgotten: state == MemberState::Left && entry.status.is_forgotten,
            down_cause,
            since: entry.since,
            record,
            is_record_known: entry.record_state == RecordState::Known,
            is_local: false,
        })
    }

    /// Returns the number of members that are up at an address of this node's host. Loopback
    /// addresses do not count.
    pub(crate) fn up_on_this_host(&self) -> usize {
        let mut count = 0;
        for entry in self.iter().filter(|entry| entry.is_up()) {
            let Some(first) = entry.endpoints().iter().next() else { continue };
            if !first.ip().is_loopback() && self.host_addresses.contains(&first.ip()) {
                count += 1;
            }
        }
        count
    }

    fn is_on_this_host(&self, endpoints: &Endpoints) -> bool {
        let Some(first) = endpoints.iter().next() else { return false };
        first.ip().is_loopback() || self.host_addresses.contains(&first.ip())
    }

    /// The kernel of a suspect answers. Returns the event if that is new.
    pub(crate) fn set_busy(&mut self, id: &Id) -> Option<Event> {
        let entry = self.at_mut(id.index)?;
        if entry.is_busy || entry.is_record_awaited() || entry.shown != Some(MemberState::Suspect) {
            return None;
        }
        entry.is_busy = true;
        self.view(self.at(id.index)?).map(Event::Busy)
    }

    /// Publishes a member as it is now. Returns the events that lead there from what users saw before.
    pub(super) fn publish(&mut self, index: Index, old_view: Option<MemberView>) -> Vec<Event> {
        let Some(entry) = self.at_mut(index) else { return Vec::new() };
        if entry.is_record_awaited() {
            return Vec::new();
        }
        let state = entry.status.shown();
        if old_view.is_none() && !state.is_up() {
            // Users have never seen the member up, so its end is no event.
            return Vec::new();
        }
        entry.shown = Some(state);
        let view = self.at(index).and_then(|entry| self.view(entry));
        let Some(view) = view else { return Vec::new() };
        events(old_view, view)
    }
}
