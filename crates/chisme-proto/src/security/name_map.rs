//! A map keyed by name hash, optimized for the replay window lookup on every datagram.
//!
//! The top bits of the hash select a short, sorted list. A lookup therefore costs two cache misses,
//! whereas a tree of thousands of senders costs one per level.

use crate::types::NameHash;

/// The number of leading hash bits that select a list.
const LIST_BITS: u32 = 8;

#[derive(Debug)]
pub(super) struct NameMap<T> {
    lists: Vec<Vec<(NameHash, T)>>,
    len: usize,
}

impl<T> Default for NameMap<T> {
    fn default() -> Self {
        let mut lists = Vec::new();
        lists.resize_with(1 << LIST_BITS, Vec::new);
        Self { lists, len: 0 }
    }
}

impl<T> NameMap<T> {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn names(&self) -> impl Iterator<Item = NameHash> {
        self.lists.iter().flatten().map(|(name, _)| *name)
    }

    pub(super) fn get(&self, name: NameHash) -> Option<&T> {
        let list = &self.lists[list_of(name)];
        let nth = search(list, name).ok()?;
        Some(&list[nth].1)
    }

    pub(super) fn get_mut(&mut self, name: NameHash) -> Option<&mut T> {
        let list = &mut self.lists[list_of(name)];
        let nth = search(list, name).ok()?;
        Some(&mut list[nth].1)
    }

    pub(super) fn insert(&mut self, name: NameHash, value: T) {
        let list = &mut self.lists[list_of(name)];
        match search(list, name) {
            Ok(nth) => list[nth].1 = value,
            Err(nth) => {
                // Grow by exactly one entry, since spare capacity in every list would double memory
                // use.
                list.reserve_exact(1);
                list.insert(nth, (name, value));
                self.len += 1;
            }
        }
    }

    pub(super) fn remove(&mut self, name: NameHash) -> Option<T> {
        let list = &mut self.lists[list_of(name)];
        let nth = search(list, name).ok()?;
        self.len -= 1;
        Some(list.remove(nth).1)
    }
}

const fn list_of(name: NameHash) -> usize {
    (name.high() >> (64 - LIST_BITS)) as usize
}

/// Returns `Ok` with the index of `name` in `list`, or `Err` with the index at which to insert it.
fn search<T>(list: &[(NameHash, T)], name: NameHash) -> Result<usize, usize> {
    list.binary_search_by_key(&name, |(known, _)| *known)
}
