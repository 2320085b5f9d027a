//! Ids of members, probes and requests.

use super::{NameHash, Session};

/// A compact, `Copy` handle to a member in one session. The member table index stands in for the
/// name, which makes comparisons cheap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Id {
    pub(crate) session: Session,
    pub(crate) index: Index,
}

/// A generational index into the member table. The generation prevents a stale index from referring
/// to the slot's next occupant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Index(u32);

/// The number of low bits that hold the slot number. The remaining bits hold the generation.
const SLOT_BITS: u32 = 24;

impl Index {
    /// Returns the first-generation index for a slot.
    pub(crate) const fn first(slot: u32) -> Self {
        assert!(slot < 1 << SLOT_BITS, "members are bounded far below that");
        Self(slot)
    }

    /// Returns the next generation's index for the same slot.
    pub(crate) const fn next(self) -> Self {
        Self(self.0.wrapping_add(1 << SLOT_BITS))
    }

    pub(crate) const fn slot(self) -> usize {
        (self.0 & ((1 << SLOT_BITS) - 1)) as usize
    }
}

/// An 8-byte process identifier used by foca and relays. Unlike an [`Id`], it is the same on every
/// node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ShortId(u64);

impl ShortId {
    /// Returns the first 4 bytes of the name hash, followed by the XOR of the two halves of the
    /// session.
    pub(crate) const fn new(hash: NameHash, session: Session) -> Self {
        const LOW_HALF: u64 = u32::MAX as u64;
        let session = session.to_u64();
        Self(hash.high() & !LOW_HALF | (session ^ session >> 32) & LOW_HALF)
    }

    /// Returns the first 32 bits of the name hash.
    pub(crate) const fn hash_prefix(self) -> u32 {
        (self.0 >> 32) as u32
    }

    pub(crate) const fn to_bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    pub(crate) const fn from_bytes(bytes: [u8; 8]) -> Self {
        Self(u64::from_be_bytes(bytes))
    }
}

/// A random token that matches a ProbeAck to the verification that sent the Probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProbeToken(pub(crate) [u8; 4]);

/// An id that matches a result to its request. The driver chooses an id that no pending request
/// uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);
