//! Handles that name a member, a probe or a request.

use crate::Session;

/// A member in 16 bytes, `Copy`. The place in the member table stands for the name, so that comparing names is
/// comparing numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Id {
    pub(crate) session: Session,
    pub(crate) index: Index,
}

/// The place of a member in the table, and how often the place was given to another name. So a message about
/// a forgotten name does not mean its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Index(u32);

/// The bits of an index that are its place.
const PLACE_BITS: u32 = 24;

impl Index {
    /// The place of this node, which no other member has.
    pub(crate) const OWN: Self = Self(0);

    /// Stands for a node that is no member.
    pub(crate) const STRANGER: Self = Self(u32::MAX);

    /// A place that nobody had before.
    pub(crate) const fn first(place: u32) -> Self {
        assert!(place < 1 << PLACE_BITS, "members are bounded far below that");
        Self(place)
    }

    /// The same place for the next name.
    pub(crate) const fn next(self) -> Self {
        Self(self.0.wrapping_add(1 << PLACE_BITS))
    }

    pub(crate) const fn to_u32(self) -> u32 {
        self.0
    }

    pub(crate) const fn from_u32(number: u32) -> Self {
        Self(number)
    }

    pub(crate) const fn place(self) -> usize {
        (self.0 & ((1 << PLACE_BITS) - 1)) as usize
    }
}

/// Ties an Ack to its Ping.
pub(crate) type ProbeNumber = u8;

/// Names a request, so that its answer can be told from others. The driver chooses a number that no open request has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);
