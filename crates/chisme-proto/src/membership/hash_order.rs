//! An index of the members, sorted by name hash.
//!
//! Members are sharded into 512 sorted lists by their leading hash bits. Hashes are uniformly
//! distributed, so even with thousands of members an insert or lookup touches only one short list.

use crate::types::{BucketSet, Index, NameHash, digest};

/// The number of lists that the members are divided among. The top [`LIST_BITS`] bits of a member's
/// hash select its list.
const LIST_COUNT: usize = 1 << LIST_BITS;
const LIST_BITS: u32 = 9;

/// `in_buckets` relies on each list lying within a single digest bucket.
const _: () = assert!(LIST_COUNT >= digest::MAX_BUCKETS);

#[derive(Clone, Copy, Debug)]
struct Row {
    /// The first 32 bits of the name hash. Collisions are resolved using the full hash in the
    /// member table.
    prefix: u32,
    index: Index,
}

#[derive(Debug)]
pub(super) struct Order {
    lists: Vec<Vec<Row>>,
    len: usize,
}

/// An insertion point in the hash order.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    list: usize,
    nth: usize,
}

/// A pending lookup: a hash prefix, and the list that would contain it.
pub(super) struct List<'a> {
    rows: &'a [Row],
    prefix: u32,
}

impl List<'_> {
    /// Returns the members that match the prefix. There is rarely more than one.
    pub(super) fn candidates(&self) -> impl Iterator<Item = Index> {
        let first = rows_below(self.rows, self.prefix);
        self.rows[first..].iter().take_while(|row| row.prefix == self.prefix).map(|row| row.index)
    }

    pub(super) fn first_candidate(&self) -> Option<Index> {
        self.candidates().next()
    }
}

impl Default for Order {
    fn default() -> Self {
        Self { lists: vec![Vec::new(); LIST_COUNT], len: 0 }
    }
}

impl Order {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the list that would contain `hash`.
    pub(super) fn list(&self, hash: NameHash) -> List<'_> {
        self.list_with_prefix(prefix_of(hash))
    }

    /// Returns the list that would contain hashes with this 32-bit prefix.
    pub(super) fn list_with_prefix(&self, prefix: u32) -> List<'_> {
        List { rows: &self.lists[(prefix >> (32 - LIST_BITS)) as usize], prefix }
    }

    /// Returns the insertion point for `hash`. `is_before` is called for members with the same
    /// prefix, and must return whether the member sorts before `hash`.
    pub(super) fn position(&self, hash: NameHash, is_before: impl Fn(Index) -> bool) -> Position {
        let prefix = prefix_of(hash);
        let list = list_of(hash);
        let rows = &self.lists[list];
        let mut nth = rows_below(rows, prefix);
        while let Some(row) = rows.get(nth)
            && row.prefix == prefix
            && is_before(row.index)
        {
            nth += 1;
        }
        Position { list, nth }
    }

    pub(super) fn insert(&mut self, position: Position, hash: NameHash, index: Index) {
        let rows = &mut self.lists[position.list];
        grow(rows);
        rows.insert(position.nth, Row { prefix: prefix_of(hash), index });
        self.len += 1;
    }

    pub(super) fn remove(&mut self, position: Position) {
        self.lists[position.list].remove(position.nth);
        self.len -= 1;
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = Index> {
        self.lists.iter().flatten().map(|row| row.index)
    }

    /// Iterates over all members, starting at `position` and wrapping around.
    pub(super) fn ring_from(&self, position: Position) -> impl DoubleEndedIterator<Item = Index> {
        let (before, from_list) = self.lists.split_at(position.list);
        let (rows_before, rows) = from_list[0].split_at(position.nth);
        let above = rows.iter().chain(from_list[1..].iter().flatten());
        let below = before.iter().flatten().chain(rows_before);
        above.chain(below).map(|row| row.index)
    }

    /// Iterates over the members in `buckets`, starting at `first`. Stops once a member's hash
    /// prefix exceeds the prefix of `last`.
    pub(super) fn in_buckets(
        &self,
        buckets: BucketSet,
        first: Position,
        last: NameHash,
    ) -> impl Iterator<Item = Index> {
        let lists = (first.list..=list_of(last)).filter(move |list| {
            let lowest = (*list as u64) << (64 - LIST_BITS);
            buckets.contains(lowest)
        });
        let rows = lists.flat_map(move |list| {
            let nth = if list == first.list { first.nth } else { 0 };
            &self.lists[list][nth..]
        });
        rows.take_while(move |row| row.prefix <= prefix_of(last)).map(|row| row.index)
    }
}

/// Counts the rows whose prefix is less than `prefix`. A list spans only about three cache lines,
/// so a linear scan is faster than a binary search, which has to wait for each cache miss in turn.
fn rows_below(rows: &[Row], prefix: u32) -> usize {
    rows.iter().filter(|row| row.prefix < prefix).count()
}

const fn prefix_of(hash: NameHash) -> u32 {
    (hash.high() >> 32) as u32
}

const fn list_of(hash: NameHash) -> usize {
    (hash.high() >> (64 - LIST_BITS)) as usize
}

/// Reserves room for one more item. Grows by about an eighth, because `Vec`'s doubling could waste
/// half of a large list's memory.
pub(super) fn grow<T>(list: &mut Vec<T>) {
    if list.len() == list.capacity() {
        list.reserve_exact(list.len() / 8 + 8);
    }
}
