//! Fast, platform-independent hashes. They are not resistant to collision attacks.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// Scrambles the bits of `z` with the SplitMix64 finalizer, which is a bijection (Steele, Lea and
/// Flood, "Fast splittable pseudorandom number generators", 2014).
pub(crate) const fn mix(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// A running hash, used to fingerprint a run's traffic and as the hasher for `FastMap`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Digest(u64);

impl Default for Digest {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Digest {
    pub(crate) const fn number(&mut self, number: u64) {
        self.0 = (self.0.rotate_left(23) ^ number).wrapping_mul(0x9fb2_1c65_1e98_df25);
    }

    /// Hashes `bytes`, followed by their length.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.number(u64::from_le_bytes(*word));
        }
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        self.number(u64::from_le_bytes(last));
        self.number(bytes.len() as u64);
    }

    pub(crate) const fn value(self) -> u64 {
        mix(self.0)
    }
}

/// A hash map with a fast hasher. Simulation keys are trusted, so HashDoS resistance is
/// unnecessary.
pub(crate) type FastMap<K, V> = HashMap<K, V, BuildHasherDefault<Digest>>;

impl Hasher for Digest {
    fn write(&mut self, bytes: &[u8]) {
        self.bytes(bytes);
    }

    // Hash integers in one round. The default implementations go through `write`, which takes
    // three.
    fn write_u64(&mut self, number: u64) {
        self.number(number);
    }

    fn write_usize(&mut self, number: usize) {
        self.number(number as u64);
    }

    fn finish(&self) -> u64 {
        self.value()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_depends_on_every_byte() {
        let of = |bytes: &[u8]| {
            let mut digest = Digest::default();
            digest.bytes(bytes);
            digest.value()
        };
        let text = b"nineteen bytes long";
        let mut seen = std::collections::BTreeSet::from([of(text)]);
        for n in 0..text.len() {
            let mut other = *text;
            other[n] ^= 1;
            assert!(seen.insert(of(&other)), "byte {n}");
            assert!(seen.insert(of(&text[..n])), "length {n}");
        }
        assert_eq!(of(text), 0x34c6_cc69_4def_63fd, "the same on every machine");
    }
}
