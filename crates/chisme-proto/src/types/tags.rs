//! A compact string map, used for member tags and service metadata.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Index;

/// Key-value pairs, sorted by key: the tags of a member, or the metadata of a service.
///
/// It reads like a `BTreeMap`, but stores all pairs in one buffer, because each node holds the tags
/// of all members. A change copies the buffer, so use `collect` or `extend` for many pairs. If a
/// key occurs twice, the last value counts.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Tags {
    /// All keys and values, without separators.
    text: Box<str>,
    /// The offsets of each key and its value in `text`.
    starts: Box<[(u32, u32)]>,
}

impl Tags {
    /// Returns the value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        let found = self.starts.binary_search_by(|starts| self.key_at(*starts).cmp(key));
        Some(self.pair(found.ok()?).1)
    }

    /// Returns whether the key has a value.
    pub fn contains_key(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    /// Returns the number of pairs.
    pub fn len(&self) -> usize {
        self.starts.len()
    }

    /// Returns whether there are no pairs.
    pub fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// Returns the keys and values, sorted by key.
    pub fn iter(&self) -> TagsIter<'_> {
        TagsIter { tags: self, next: 0 }
    }

    /// Returns the keys in sorted order.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.iter().map(|(key, _)| key)
    }

    /// Adds a pair, or changes the value of its key.
    pub fn insert(&mut self, key: &str, value: &str) {
        self.extend([(key, value)]);
    }

    /// Removes a key, if it is there.
    pub fn remove(&mut self, key: &str) {
        *self = Self::from_pairs(self.iter().filter(|(other, _)| *other != key).collect());
    }

    /// Copies the pairs into a `BTreeMap`.
    pub fn to_map(&self) -> BTreeMap<String, String> {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key.to_owned(), value.to_owned());
        }
        map
    }

    pub(crate) fn from_pairs(mut pairs: Vec<(&str, &str)>) -> Self {
        // Reverse before the stable sort, so that deduplication keeps each key's last value.
        pairs.reverse();
        pairs.sort_by_key(|(key, _)| *key);
        pairs.dedup_by_key(|(key, _)| *key);
        let len = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
        let mut text = String::with_capacity(len);
        let mut starts = Vec::with_capacity(pairs.len());
        for (key, value) in pairs {
            starts.push((offset(text.len()), offset(text.len() + key.len())));
            text.push_str(key);
            text.push_str(value);
        }
        Self { text: text.into(), starts: starts.into() }
    }

    /// Returns the sizes of the two allocations, in bytes.
    pub(super) fn allocations(&self) -> [usize; 2] {
        [self.text.len(), size_of_val(&*self.starts)]
    }

    fn key_at(&self, (key, value): (u32, u32)) -> &str {
        &self.text[key as usize..value as usize]
    }

    fn pair(&self, position: usize) -> (&str, &str) {
        let starts = self.starts[position];
        let end = self.starts.get(position + 1).map_or(self.text.len(), |next| next.0 as usize);
        (self.key_at(starts), &self.text[starts.1 as usize..end])
    }
}

fn offset(len: usize) -> u32 {
    u32::try_from(len).expect("tags have less than 4 GiB")
}

/// An iterator over the keys and values of [`Tags`].
#[derive(Clone, Debug)]
pub struct TagsIter<'a> {
    tags: &'a Tags,
    next: usize,
}

impl<'a> Iterator for TagsIter<'a> {
    type Item = (&'a str, &'a str);

    fn next(&mut self) -> Option<Self::Item> {
        if self.next == self.tags.len() {
            return None;
        }
        self.next += 1;
        Some(self.tags.pair(self.next - 1))
    }
}

impl<'a> IntoIterator for &'a Tags {
    type Item = (&'a str, &'a str);
    type IntoIter = TagsIter<'a>;

    fn into_iter(self) -> TagsIter<'a> {
        self.iter()
    }
}

impl<K: AsRef<str>, V: AsRef<str>> Extend<(K, V)> for Tags {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, added: I) {
        let added: Vec<(K, V)> = added.into_iter().collect();
        let mut pairs: Vec<(&str, &str)> = self.iter().collect();
        for (key, value) in &added {
            pairs.push((key.as_ref(), value.as_ref()));
        }
        *self = Self::from_pairs(pairs);
    }
}

impl<K: AsRef<str>, V: AsRef<str>> FromIterator<(K, V)> for Tags {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        let mut tags = Self::default();
        tags.extend(pairs);
        tags
    }
}

impl<K: AsRef<str>, V: AsRef<str>, const N: usize> From<[(K, V); N]> for Tags {
    fn from(pairs: [(K, V); N]) -> Self {
        pairs.into_iter().collect()
    }
}

impl From<&BTreeMap<String, String>> for Tags {
    fn from(map: &BTreeMap<String, String>) -> Self {
        map.iter().collect()
    }
}

/// Panics if the key is not present.
impl Index<&str> for Tags {
    type Output = str;

    fn index(&self, key: &str) -> &str {
        self.get(key).unwrap_or_else(|| panic!("there is no key {key:?}"))
    }
}

impl fmt::Debug for Tags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::proptest;

    use super::*;

    proptest! {
        #[test]
        fn tags_behave_like_a_map(steps in vec(("[aä]{0,2}", option::of(".{0,3}")), 0..20)) {
            let mut tags = Tags::default();
            let mut map = BTreeMap::new();
            for (key, value) in steps {
                if let Some(value) = &value {
                    tags.insert(&key, value);
                    map.insert(key.clone(), value.clone());
                } else {
                    tags.remove(&key);
                    map.remove(&key);
                }
                assert_eq!(tags.get(&key), value.as_deref());
                assert_eq!(format!("{tags:?}"), format!("{map:?}"));
                assert_eq!(tags, Tags::from(&map));
            }
        }
    }
}
