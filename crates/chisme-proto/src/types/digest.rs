//! Digests of the member table for anti-entropy. Nodes with the same view have the same digests.
//!
//! The digest of a set of members is the sum of their individual digests, so order doesn't matter.
//! Only members that are up are included. Suspicions, incarnations and tombstones are excluded,
//! because healthy nodes may disagree on them.
//!
//! To find out which members differ, two nodes compare per-bucket digests. A bucket holds the
//! members whose name hashes share a prefix. Larger clusters use more buckets with shorter digests,
//! so the total is always 512 bytes. See protocol.md, "Sections", for the formulas.

use super::NameHash;
use crate::Session;

/// The total size of the bucket digests on the wire, in bytes.
pub(crate) const SHORT_DIGESTS_LEN: usize = 512;

/// The number of buckets used by small clusters.
const MIN_BUCKETS: usize = 64;
pub(crate) const MAX_BUCKETS: usize = MIN_BUCKETS << MAX_BUCKET_BITS;

/// The maximum value of [`BucketBits`].
const MAX_BUCKET_BITS: u8 = 3;

/// The target number of members per bucket. The bucket count doubles when the average exceeds this,
/// up to `MAX_BUCKETS` (enough for 8,192 members).
const MEMBERS_PER_BUCKET: usize = 16;

/// How much a member has published in its current session. Both counters start at 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The member's record version.
    pub(crate) version: u64,
    /// The latest message number that the member has announced. The announcement can come a few
    /// seconds after the message itself.
    pub(crate) checkpoint: u64,
}

/// An order-independent digest of a set of members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest(u64);

impl Digest {
    /// Adds a member and its progress to the digest.
    pub(crate) const fn add(&mut self, hash: NameHash, session: Session, progress: Progress) {
        self.0 = self.0.wrapping_add(of_member(hash, session, progress));
    }

    /// Undoes an `add` with the same arguments.
    const fn subtract(&mut self, hash: NameHash, session: Session, progress: Progress) {
        self.0 = self.0.wrapping_sub(of_member(hash, session, progress));
    }

    pub(crate) const fn to_u64(self) -> u64 {
        self.0
    }

    /// Rehashes the digest with `salt`. Only a prefix of the result is sent.
    const fn shortened(self, salt: u16) -> [u8; 8] {
        mix(self.0 ^ mix(salt as u64)).to_be_bytes()
    }
}

/// A member table's overall digest and per-bucket digests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Digests {
    pub(crate) all: Digest,
    buckets: [Digest; MAX_BUCKETS],
}

impl Default for Digests {
    fn default() -> Self {
        Self { all: Digest::default(), buckets: [Digest::default(); MAX_BUCKETS] }
    }
}

impl Digests {
    /// Adds a member to the overall digest and to its bucket.
    pub(crate) const fn add(&mut self, hash: NameHash, session: Session, progress: Progress) {
        self.all.add(hash, session, progress);
        self.buckets[FINEST_BUCKETS.bucket(hash.high())].add(hash, session, progress);
    }

    /// Undoes an `add` with the same arguments.
    pub(crate) const fn subtract(&mut self, hash: NameHash, session: Session, progress: Progress) {
        self.all.subtract(hash, session, progress);
        self.buckets[FINEST_BUCKETS.bucket(hash.high())].subtract(hash, session, progress);
    }

    /// Returns the bucket digests truncated for the wire. `salt` should be random, so that a
    /// collision doesn't repeat in the next exchange.
    pub(crate) fn shortened(&self, bucket_bits: BucketBits, salt: u16) -> ShortDigests {
        let mut bytes = [0; SHORT_DIGESTS_LEN];
        let finest_in_one = MAX_BUCKETS / bucket_bits.buckets();
        let each = SHORT_DIGESTS_LEN / bucket_bits.buckets();
        for n in 0..bucket_bits.buckets() {
            let mut bucket = Digest::default();
            for finest in &self.buckets[n * finest_in_one..][..finest_in_one] {
                bucket.0 = bucket.0.wrapping_add(finest.0);
            }
            bytes[n * each..][..each].copy_from_slice(&bucket.shortened(salt)[..each]);
        }
        ShortDigests { bucket_bits, salt, bytes }
    }

    /// Returns the set of buckets whose digests differ between `self` and `theirs`.
    pub(crate) fn differences(&self, theirs: &ShortDigests) -> BucketSet {
        let ours = self.shortened(theirs.bucket_bits, theirs.salt);
        let each = SHORT_DIGESTS_LEN / theirs.bucket_bits.buckets();
        let mut differ = BucketSet { bucket_bits: theirs.bucket_bits, ..BucketSet::default() };
        let pairs = ours.bytes.chunks(each).zip(theirs.bytes.chunks(each));
        for (n, (ours, theirs)) in pairs.enumerate() {
            if ours != theirs {
                differ.words[n / 64] |= 1 << (n % 64);
            }
        }
        differ
    }
}

/// Salted and truncated bucket digests, as sent on the wire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShortDigests {
    pub(crate) bucket_bits: BucketBits,
    pub(crate) salt: u16,
    pub(crate) bytes: [u8; SHORT_DIGESTS_LEN],
}

/// The bucket count, stored as `n` for `64 << n` buckets (64 to 512).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BucketBits(u8);

const FINEST_BUCKETS: BucketBits = BucketBits(MAX_BUCKET_BITS);

impl BucketBits {
    /// Picks the bucket count for a cluster of the given size.
    pub(crate) const fn for_members(members: usize) -> Self {
        let mut bucket_bits = Self(0);
        while bucket_bits.0 < MAX_BUCKET_BITS
            && bucket_bits.buckets() * MEMBERS_PER_BUCKET < members
        {
            bucket_bits.0 += 1;
        }
        bucket_bits
    }

    pub(crate) const fn to_u8(self) -> u8 {
        self.0
    }

    pub(crate) const fn from_u8(number: u8) -> Option<Self> {
        if number <= MAX_BUCKET_BITS { Some(Self(number)) } else { None }
    }

    const fn buckets(self) -> usize {
        MIN_BUCKETS << self.0
    }

    /// Returns the bucket index for the high 64 bits of a name hash.
    const fn bucket(self, high: u64) -> usize {
        (high >> (58 - self.0)) as usize
    }
}

/// A set of buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BucketSet {
    bucket_bits: BucketBits,
    /// One bit per bucket. Bucket 0 is the least significant bit of the first word.
    words: [u64; MAX_BUCKETS / 64],
}

impl BucketSet {
    /// Returns the set with only the bucket of `hash`, among the largest number of buckets.
    pub(crate) fn smallest_with(hash: NameHash) -> Self {
        let mut set = Self { bucket_bits: BucketBits(MAX_BUCKET_BITS), ..Self::default() };
        let n = set.bucket_bits.bucket(hash.high());
        set.words[n / 64] = 1 << (n % 64);
        set
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.words == [0; MAX_BUCKETS / 64]
    }

    /// Returns whether the set contains a name's bucket, given the high 64 bits of its hash.
    pub(crate) const fn contains(&self, high: u64) -> bool {
        let n = self.bucket_bits.bucket(high);
        self.words[n / 64] >> (n % 64) & 1 == 1
    }

    /// Returns the 1, 2, 4 or 8 bitmap words that are in use.
    pub(crate) fn words(&self) -> &[u64] {
        &self.words[..self.bucket_bits.buckets() / 64]
    }

    /// Builds a set from its bitmap. Returns `None` unless there are 1, 2, 4 or 8 words.
    pub(crate) fn from_words(words: &[u64]) -> Option<Self> {
        if !words.len().is_power_of_two() {
            return None;
        }
        let bucket_bits = BucketBits::from_u8(u8::try_from(words.len().ilog2()).ok()?)?;
        let mut set = Self { bucket_bits, ..Self::default() };
        set.words[..words.len()].copy_from_slice(words);
        Some(set)
    }
}

/// Returns the digest of one member and its progress. The hash needn't be cryptographic, because
/// only authenticated members send digests.
const fn of_member(hash: NameHash, session: Session, progress: Progress) -> u64 {
    let published = progress.version ^ progress.checkpoint.rotate_left(32);
    mix(mix(mix(hash.high()) ^ session.to_u64()) ^ published)
}

/// The finaliser of SplitMix64 (Steele, Lea, Flood 2014, figure 16).
const fn mix(word: u64) -> u64 {
    let word = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}
