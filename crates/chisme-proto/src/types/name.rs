//! Names of nodes and clusters, and the hashes that order the members.

use std::cell::RefCell;
use std::fmt;
use std::net::Ipv6Addr;
use std::sync::Arc;

use ring::digest;

use super::ParseError;

/// The maximum length of a node name in bytes, including the host.
pub const MAX_NAME_LEN: usize = 255;

/// The maximum length of a cluster name, in bytes.
pub const MAX_CLUSTER_NAME_LEN: usize = 64;

/// A node name, `name@host`, which identifies a member in its cluster.
///
/// Both parts consist of ASCII letters, digits, `_`, `-` and `.`; the whole is at most 255 bytes.
/// The host may also be an IPv6 address, as in `web-1@fd00::7`.
///
/// A name can be compared with a string, which must have both parts: `name == "web-1@host"`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeName(Arc<HashedName>);

/// A name with its precomputed hash.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
struct HashedName {
    text: Box<str>,
    hash: NameHash,
}

/// The first 128 bits of the SHA-256 of a node's name. It orders the members and identifies them in
/// datagrams.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NameHash(u128);

impl NameHash {
    /// Returns the hash of `name`.
    #[inline]
    pub fn of(name: &NodeName) -> Self {
        name.0.hash
    }

    pub(crate) fn of_text(name: &str) -> Self {
        let digest = digest::digest(&digest::SHA256, name.as_bytes());
        Self::from_bytes(digest.as_ref()[..16].try_into().expect("SHA-256 has 32 bytes"))
    }

    pub(crate) const MAX: Self = Self(u128::MAX);

    pub(crate) const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(u128::from_be_bytes(bytes))
    }

    /// Returns the high 64 bits, which are unique in practice unless a collision was deliberately
    /// crafted.
    #[inline]
    pub const fn high(self) -> u64 {
        (self.0 >> 64) as u64
    }

    pub(crate) const fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// Returns the clockwise distance from `start` to this hash on the hash ring.
    pub(crate) const fn distance_from(self, start: Self) -> u128 {
        self.0.wrapping_sub(start.0)
    }

    /// Multiplies both ends of the hash ring interval from `self` to `end` by four. Returns the
    /// start and length of the new interval, from which a node picks its neighbours.
    pub(crate) const fn stretched_to(self, end: Self) -> (Self, u128) {
        (Self(self.0 << 2), end.distance_from(self).saturating_mul(4))
    }
}

impl fmt::Debug for NameHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0 >> 96)
    }
}

impl NodeName {
    /// Parses `name@host`.
    ///
    /// # Errors
    /// [`ParseError`] if the text is not `name@host`, too long, or has a character that is not
    /// allowed.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        check_length(text, MAX_NAME_LEN)?;
        let Some((local, host)) = text.split_once('@') else {
            return Err(not_name_at_host(text));
        };
        check_characters(text, local)?;
        if host.parse::<Ipv6Addr>().is_err() {
            check_characters(text, host)?;
        }
        if local.is_empty() || host.is_empty() {
            return Err(not_name_at_host(text));
        }
        Ok(Self(Arc::new(HashedName { hash: NameHash::of_text(text), text: text.into() })))
    }

    /// Creates a name with an arbitrary hash, for tests that would otherwise have to brute-force
    /// one.
    #[cfg(test)]
    pub(crate) fn with_hash(text: &str, hash: [u8; 16]) -> Self {
        Self(Arc::new(HashedName { hash: NameHash::from_bytes(hash), text: text.into() }))
    }

    /// Returns the whole name.
    pub fn as_str(&self) -> &str {
        &self.0.text
    }

    /// Returns the part before the `@`.
    pub fn local(&self) -> &str {
        self.parts().0
    }

    /// Returns the part after the `@`.
    pub fn host(&self) -> &str {
        self.parts().1
    }

    fn parts(&self) -> (&str, &str) {
        self.as_str().split_once('@').expect("parse accepts nothing without an @")
    }
}

impl AsRef<str> for NodeName {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

/// Implements `==` between a name and a kind of string, in both directions.
macro_rules! compare_with {
    ($($text:ty),*) => {$(
        impl PartialEq<$text> for NodeName {
            fn eq(&self, text: &$text) -> bool {
                self.as_str() == &text[..]
            }
        }

        impl PartialEq<NodeName> for $text {
            fn eq(&self, name: &NodeName) -> bool {
                name == self
            }
        }
    )*};
}

compare_with!(str, &str, String);

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl std::str::FromStr for NodeName {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        Self::parse(text)
    }
}

/// A cluster name. It is an input to key derivation, so nodes of different clusters ignore each
/// other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterName(Arc<str>);

impl ClusterName {
    /// Parses a cluster name: 1 to 64 bytes of letters, digits, `_`, `-` and `.`.
    ///
    /// # Errors
    /// [`ParseError`] if it is empty, too long, or has a character that is not allowed.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        check_length(text, MAX_CLUSTER_NAME_LEN)?;
        check_characters(text, text)?;
        if text.is_empty() {
            return Err(ParseError("the cluster name must not be empty".to_owned()));
        }
        Ok(Self(text.into()))
    }

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl std::str::FromStr for ClusterName {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        Self::parse(text)
    }
}

impl Default for ClusterName {
    fn default() -> Self {
        Self("default".into())
    }
}

fn not_name_at_host(text: &str) -> ParseError {
    ParseError(format!("{text:?} is not a node name: it must look like name@host"))
}

fn check_length(text: &str, limit: usize) -> Result<(), ParseError> {
    if text.len() <= limit {
        return Ok(());
    }
    let start: String = text.chars().take(32).collect();
    let len = text.len();
    Err(ParseError(format!(
        "the name {start:?}... is too long: {len} bytes, but the limit is {limit}"
    )))
}

fn check_characters(whole: &str, part: &str) -> Result<(), ParseError> {
    for character in part.chars() {
        if !character.is_ascii_alphanumeric() && !matches!(character, '_' | '-' | '.') {
            return Err(ParseError(format!(
                "{whole:?} is not a name: {character:?} is not allowed; use letters, digits, '_', '-' and '.'"
            )));
        }
    }
    Ok(())
}

/// The initial size of the name cache, which doubles on demand up to `MAX_CACHE_SLOTS`.
const MIN_CACHE_SLOTS: usize = 512;
const MAX_CACHE_SLOTS: usize = 65_536;
const CACHE_WAYS: usize = 8;

/// A cache of recently parsed names.
struct NameCache {
    slots: Vec<Option<NodeName>>,
}

thread_local! {
    /// The name cache. It is shared by all nodes that run on this thread, as the nodes of a
    /// simulation do.
    static NAME_CACHE: RefCell<NameCache> = const { RefCell::new(NameCache { slots: Vec::new() }) };
}

impl NodeName {
    /// Parses a name from wire bytes. A cached name skips validation and hashing.
    pub(crate) fn read(text: &[u8]) -> Option<Self> {
        NAME_CACHE.with_borrow_mut(|names| names.read(text))
    }
}

impl NameCache {
    fn read(&mut self, text: &[u8]) -> Option<NodeName> {
        for known in self.choices(text).iter().flatten() {
            if known.as_str().as_bytes() == text {
                return Some(known.clone());
            }
        }
        let name = NodeName::parse(std::str::from_utf8(text).ok()?).ok()?;
        while self.choices(text).iter().all(Option::is_some) && self.slots.len() < MAX_CACHE_SLOTS {
            self.grow();
        }
        self.keep(&name);
        Some(name)
    }

    /// Returns the slots in which `text` may be cached.
    fn choices(&mut self, text: &[u8]) -> &mut [Option<NodeName>] {
        if self.slots.is_empty() {
            self.slots.resize(MIN_CACHE_SLOTS, None);
        }
        let first = slot_of(text, self.slots.len());
        &mut self.slots[first..][..CACHE_WAYS]
    }

    /// Caches a name. If all of its candidate slots are occupied, overwrites the first.
    fn keep(&mut self, name: &NodeName) {
        let choices = self.choices(name.as_str().as_bytes());
        let free = choices.iter().position(Option::is_none);
        choices[free.unwrap_or(0)] = Some(name.clone());
    }

    /// Doubles the number of slots and reinserts the cached names.
    fn grow(&mut self) {
        let more = vec![None; self.slots.len() * 2];
        for name in std::mem::replace(&mut self.slots, more).into_iter().flatten() {
            self.keep(&name);
        }
    }
}

/// Returns the first candidate slot for a name. An attacker can craft colliding names, but that
/// only causes cache misses.
fn slot_of(text: &[u8], slots: usize) -> usize {
    // FNV-1a.
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for byte in text {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    }
    (hash ^ hash >> 32) as usize % (slots - CACHE_WAYS + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_equals_its_full_text() {
        let name = NodeName::parse("web@host").expect("valid");
        let text = String::from("web@host");
        assert_eq!([name == "web@host", name == *"web@host", name == text], [true; 3]);
        assert_eq!(["web@host" == name, *"web@host" == name, text == name], [true; 3]);
        assert_eq!([name == "web", "Web@host" == name], [false; 2]);
    }

    #[test]
    fn colons_are_allowed_only_in_an_ipv6_host() {
        assert_eq!(NodeName::parse("web-1@fd00::7").expect("valid").host(), "fd00::7");
        for bad in ["web@host:80", "web@10.0.0.7:80", "fd00::7@host", "web@[fd00::7]"] {
            assert!(NodeName::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn invalid_name_is_quoted_in_error() {
        for bad in ["", "n1", "@host", "n1@", "n 1@host", "n1@ho st", "a@b@c", "nö@host"] {
            let error = NodeName::parse(bad).expect_err(bad).to_string();
            assert!(error.contains(&format!("{bad:?}")), "{error}");
        }
        let long = format!("{}@host", "n".repeat(251));
        assert!(NodeName::parse(&long).expect_err("too long").to_string().contains("255"));
        assert!(NodeName::parse(&long[1..]).is_ok());
    }

    #[test]
    fn cached_names_equal_parsed_names() {
        // Force evictions by making two passes over more names than the cache can hold.
        for n in (0..2 * MAX_CACHE_SLOTS).chain(0..2 * MAX_CACHE_SLOTS) {
            let text = format!("n{n}@host{}", n % 7);
            let name = NodeName::read(text.as_bytes()).expect("valid");
            assert_eq!((name.as_str(), &name), (&*text, &NodeName::parse(&text).expect("valid")));
            let parsed = NodeName::parse(&text).expect("valid");
            assert_eq!(NameHash::of(&name), NameHash::of(&parsed));
        }
        for bad in ["", "n1", "a@b@c", "n 1@host"] {
            assert_eq!(NodeName::read(bad.as_bytes()), None, "{bad:?}");
        }
    }

    #[test]
    fn repeated_name_shares_its_allocation() {
        let first = NodeName::read(b"n1@host").expect("valid");
        let again = NodeName::read(b"n1@host").expect("valid");
        assert!(std::ptr::eq(first.as_str(), again.as_str()));
    }

    #[test]
    fn cache_grows_to_hold_thousands_of_names() {
        let mut names = NameCache { slots: Vec::new() };
        for n in 0..10_000 {
            names.read(format!("n{n}@host").as_bytes()).expect("valid");
        }
        let kept: std::collections::BTreeSet<&NodeName> = names.slots.iter().flatten().collect();
        assert!(kept.len() > 9_990, "{}", kept.len());
    }
}
