//! The body of a Transfer datagram, which carries records and messages, and the fragments in which both travel.

use std::ops::Range;

use bincode::{BorrowDecode, Encode};

use crate::types::MAX_PUBLISHED_BYTES;
use crate::types::NameHash;
use crate::{MAX_MESSAGE_BYTES, NodeName, Session};

/// The length of every fragment but the last. One fragment fits the shortest datagram whatever the name of its sender, and
/// two do with a name of usual length.
const FRAGMENT_BYTES: usize = 272;

/// Content of more fragments is long, and may be offered: then each member gets it once, and not from every neighbour.
const MAX_BROADCAST_FRAGMENTS: usize = 3;

/// Versions and message numbers are lower than this, so that no sum of two overflows.
pub(crate) const MAX_NUMBER: u64 = 1 << 62;

/// A member in one of its sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Origin {
    pub(crate) hash: NameHash,
    pub(crate) session: Session,
}

/// What a member publishes. Each kind has numbers of its own, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum ContentKind {
    Record,
    Message,
}

/// Names one version of a record, or one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct ContentId {
    pub(crate) origin: Origin,
    pub(crate) kind: ContentKind,
    pub(crate) number: u64,
}

impl ContentId {
    pub(crate) const fn record(origin: Origin, version: u64) -> Self {
        Self { origin, kind: ContentKind::Record, number: version }
    }

    pub(crate) const fn message(origin: Origin, number: u64) -> Self {
        Self { origin, kind: ContentKind::Message, number }
    }

    fn is_valid(&self) -> bool {
        (1..MAX_NUMBER).contains(&self.number)
    }
}

/// Some fragments of a record or message: one bit for each, the lowest for the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct FragmentSet(pub(crate) u128);

impl FragmentSet {
    pub(crate) const NONE: Self = Self(0);

    pub(crate) const fn contains(self, index: u8) -> bool {
        self.0 >> index & 1 == 1
    }

    pub(crate) const fn insert(&mut self, index: u8) {
        self.0 |= 1 << index;
    }

    /// Returns whether the set has every fragment of content with `len` bytes.
    pub(crate) fn is_complete(self, len: u16) -> bool {
        (0..fragment_count(len)).all(|index| self.contains(index))
    }
}

/// A piece of a record or message.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Fragment {
    pub(crate) id: ContentId,
    /// The length of the whole content.
    pub(crate) len: u16,
    pub(crate) index: u8,
    pub(crate) bytes: Box<[u8]>,
}

impl Fragment {
    /// Returns all fragments of a record or message.
    pub(crate) fn all(id: ContentId, content: &[u8]) -> impl Iterator<Item = Self> {
        let len = u16::try_from(content.len()).expect("content has less than 32 KiB");
        let pieces = content.chunks(FRAGMENT_BYTES).zip(0..);
        pieces.map(move |(bytes, index)| Self { id, len, index, bytes: bytes.into() })
    }

    /// Returns where the bytes of this fragment belong in the content.
    pub(crate) fn range(&self) -> Range<usize> {
        let start = usize::from(self.index) * FRAGMENT_BYTES;
        start..usize::from(self.len).min(start + FRAGMENT_BYTES)
    }

    fn is_valid(&self) -> bool {
        let max_len = match self.id.kind {
            ContentKind::Record => MAX_PUBLISHED_BYTES,
            // One more byte has the length of the topic.
            ContentKind::Message => MAX_MESSAGE_BYTES + 1,
        };
        if !self.id.is_valid() || usize::from(self.len) > max_len {
            return false;
        }
        self.index < fragment_count(self.len) && self.range().len() == self.bytes.len()
    }
}

fn fragment_count(len: u16) -> u8 {
    u8::try_from(usize::from(len).div_ceil(FRAGMENT_BYTES)).expect("64 KiB are 241 fragments")
}

/// Asks for a record or message. A newer version of a record also answers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Request {
    pub(crate) id: ContentId,
    /// The fragments that need not be sent.
    pub(crate) received: FragmentSet,
}

/// Says that a member has published messages up to this number. It has the name, because the member may be gone.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Checkpoint {
    pub(crate) name: NodeName,
    pub(crate) session: Session,
    pub(crate) number: u64,
}

impl Checkpoint {
    pub(crate) fn origin(&self) -> Origin {
        Origin { hash: NameHash::of(&self.name), session: self.session }
    }
}

/// One element of a datagram of kind Transfer.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum Item {
    /// The receiver forwards the content once it has all of it.
    New(Fragment),
    /// Answers a request.
    Requested(Fragment),
    Request(Request),
    /// The sender has the receiver's message with this number.
    Ack(u64),
    Checkpoint(Checkpoint),
    /// Stands for the `New` fragments of long content: the receiver requests it, and then offers it in turn.
    Offer(ContentId),
}

impl Item {
    /// Returns the items that broadcast a record or message. Messages always travel whole, because the send budget then
    /// paces their sender (`long_messages_arrive_without_missed`).
    pub(crate) fn broadcast_of(id: ContentId, content: &[u8]) -> Vec<Self> {
        match id.kind {
            ContentKind::Record => Self::offer_if_long(id, content),
            ContentKind::Message => Fragment::all(id, content).map(Self::New).collect(),
        }
    }

    /// Returns an Offer of long content, and the fragments of short content.
    pub(crate) fn offer_if_long(id: ContentId, content: &[u8]) -> Vec<Self> {
        if content.len() > MAX_BROADCAST_FRAGMENTS * FRAGMENT_BYTES {
            return vec![Self::Offer(id)];
        }
        Fragment::all(id, content).map(Self::New).collect()
    }

    /// Returns the record or message whose existence this item claims.
    pub(crate) fn subject(&self) -> Option<ContentId> {
        match self {
            Self::New(fragment) | Self::Requested(fragment) => Some(fragment.id),
            Self::Request(request) => Some(request.id),
            Self::Offer(id) => Some(*id),
            Self::Ack(_) => None,
            Self::Checkpoint(last) => Some(ContentId::message(last.origin(), last.number)),
        }
    }

    /// Returns whether all numbers and lengths are such as a member can send.
    pub(super) fn is_valid(&self) -> bool {
        match self {
            Self::New(fragment) | Self::Requested(fragment) => fragment.is_valid(),
            Self::Request(request) => request.id.is_valid(),
            Self::Offer(id) => id.is_valid(),
            Self::Ack(_) => true,
            Self::Checkpoint(last) => (1..MAX_NUMBER).contains(&last.number),
        }
    }
}
