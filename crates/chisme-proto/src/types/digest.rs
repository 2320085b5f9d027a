//! Digests of the member table for anti-entropy. Nodes with the same view have the same digests.
//!
//! The digest of several members is the sum of their digests, so their order does not matter. Only members that are up count.
//! Healthy nodes may differ in suspicions, incarnations and tombstones, so these do not count.
//!
//! To find out which members differ, two nodes compare the digests of buckets. A bucket holds the members whose name hashes
//! begin with the same bits. A larger cluster has more buckets with shorter digests. Together they always take 512 bytes.
//! protocol.md has the formulas under "Sections".

use super::NameHash;
use crate::Session;

/// The bytes that the digests of all buckets take in a datagram.
pub(crate) const SHORT_DIGESTS_LEN: usize = 512;

/// The fewest and the most buckets.
const MIN_BUCKETS: usize = 64;
pub(crate) const MAX_BUCKETS: usize = MIN_BUCKETS << MAX_BUCKET_BITS;

/// The highest [`BucketBits`].
const MAX_BUCKET_BITS: u8 = 3;

/// The limit of members in one bucket, on average. It holds for up to 8,192 members.
const MEMBERS_PER_BUCKET: usize = 16;

/// What a member has published in its session. Each number is 0 at first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The version of its record.
    pub(crate) version: u64,
    /// The last message number that it has announced. It follows the messages every few seconds.
    pub(crate) checkpoint: u64,
}

/// The digest of several members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest(u64);

impl Digest {
    /// Adds a member, with what it has published.
    pub(crate) const fn add(&mut self, hash: NameHash, session: Session, progress: Progress) {
        self.0 = self.0.wrapping_add(of_member(hash, session, progress));
    }

    /// Takes out a member that was added like this.
    const fn subtract(&mut self, hash: NameHash, session: Session, progress: Progress) {
        self.0 = self.0.wrapping_sub(of_member(hash, session, progress));
    }

    pub(crate) const fn to_u64(self) -> u64 {
        self.0
    }

    /// Returns a digest of this digest and `salt`. What travels is its first bytes.
    const fn shortened(self, salt: u16) -> [u8; 8] {
        mix(self.0 ^ mix(salt as u64)).to_be_bytes()
    }
}

/// The digests of a member table: that of all members, and that of each bucket.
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
    /// Adds a member, with what it has published.
    pub(crate) const fn add(&mut self, hash: NameHash, session: Session, progress: Progress) {
        self.all.add(hash, session, progress);
        self.buckets[FINEST_BUCKETS.bucket(hash.high())].add(hash, session, progress);
    }

    /// Takes out a member that was added like this.
    pub(crate) const fn subtract(&mut self, hash: NameHash, session: Session, progress: Progress) {
        self.all.subtract(hash, session, progress);
        self.buckets[FINEST_BUCKETS.bucket(hash.high())].subtract(hash, session, progress);
    }

    /// Returns the digests as they travel. The salt should be random: two different digests may look equal, but not with every
    /// salt.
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

    /// Returns the buckets that differ from those of another node.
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

/// The digests of all buckets, as they travel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShortDigests {
    pub(crate) bucket_bits: BucketBits,
    pub(crate) salt: u16,
    pub(crate) bytes: [u8; SHORT_DIGESTS_LEN],
}

/// How many buckets there are: 64, or 128, 256 or 512.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BucketBits(u8);

const FINEST_BUCKETS: BucketBits = BucketBits(MAX_BUCKET_BITS);

impl BucketBits {
    /// Returns how fine the buckets of a cluster with so many members should be.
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

    /// Returns the bucket of a name by the first half of its hash.
    const fn bucket(self, high: u64) -> usize {
        (high >> (58 - self.0)) as usize
    }
}

/// Some of the buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BucketSet {
    bucket_bits: BucketBits,
    /// One bit for each bucket, the lowest of the first word for bucket 0.
    words: [u64; MAX_BUCKETS / 64],
}

impl BucketSet {
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.words == [0; MAX_BUCKETS / 64]
    }

    /// Returns whether the bucket of a name belongs to the set, by the first half of its hash.
    pub(crate) const fn contains(&self, high: u64) -> bool {
        let n = self.bucket_bits.bucket(high);
        self.words[n / 64] >> (n % 64) & 1 == 1
    }

    /// Returns the words that have a bit for a bucket. There are 1, 2, 4 or 8.
    pub(crate) fn words(&self) -> &[u64] {
        &self.words[..self.bucket_bits.buckets() / 64]
    }

    /// Returns the set that has these words; none if their number is not possible.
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

/// Returns the digest of one member, with what it has published. Only members send digests, so it protects
/// against chance, not against forgery.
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
