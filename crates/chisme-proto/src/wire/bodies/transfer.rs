//! The body of a Transfer datagram, which carries records and messages in fragments.

use std::ops::Range;

use bincode::{BorrowDecode, Encode};

use crate::types::{MAX_PUBLISHED_BYTES, NameHash};
use crate::{MAX_MESSAGE_BYTES, NodeName, Session};

/// The size of every fragment but the last. A minimum-MTU datagram always has room for one
/// fragment, and for two if the sender's name is of typical length.
const FRAGMENT_BYTES: usize = 272;

/// Content with more fragments than this can be announced with an `Offer`, so that each member
/// fetches it once instead of receiving it from every neighbour.
const MAX_BROADCAST_FRAGMENTS: usize = 3;

/// The exclusive upper bound on versions and message numbers. It ensures that the sum of two such
/// numbers can't overflow.
pub(crate) const MAX_NUMBER: u64 = 1 << 62;

/// The member and session that published a record or message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Origin {
    pub(crate) hash: NameHash,
    pub(crate) session: Session,
}

/// The type of published content. Records and messages are numbered independently, starting at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum ContentKind {
    Record,
    Message,
    /// The difference between two consecutive record versions. It has the newer version's number.
    Delta,
}

/// Identifies a record version, a delta or a message.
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

    pub(crate) const fn delta(origin: Origin, version: u64) -> Self {
        Self { origin, kind: ContentKind::Delta, number: version }
    }

    fn is_valid(&self) -> bool {
        (1..MAX_NUMBER).contains(&self.number)
    }
}

/// A bitmap of fragment indices. Index 0 is the least significant bit of the first byte.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct FragmentSet(pub(crate) Vec<u8>);

impl FragmentSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, index: u16) -> bool {
        self.0.get(usize::from(index / 8)).is_some_and(|byte| byte >> (index % 8) & 1 == 1)
    }

    pub(crate) fn insert(&mut self, index: u16) {
        let byte = usize::from(index / 8);
        if self.0.len() <= byte {
            self.0.resize(byte + 1, 0);
        }
        self.0[byte] |= 1 << (index % 8);
    }

    /// Returns the fragment indices missing from the set, for content of `len` bytes.
    pub(crate) fn missing(&self, len: usize) -> impl Iterator<Item = u16> {
        (0..fragment_count(len)).filter(|index| !self.contains(*index))
    }
}

/// A piece of a record or message.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Fragment {
    pub(crate) id: ContentId,
    /// The length of the whole content.
    pub(crate) len: u32,
    pub(crate) index: u16,
    pub(crate) bytes: Box<[u8]>,
}

impl Fragment {
    /// Returns one fragment of a record or message.
    pub(crate) fn of(id: ContentId, content: &[u8], index: u16) -> Self {
        let len = u32::try_from(content.len()).expect("content has less than 100 kB");
        Self { id, len, index, bytes: content[range_of(index, content.len())].into() }
    }

    /// Returns all fragments of a record or message.
    pub(crate) fn all(id: ContentId, content: &[u8]) -> impl Iterator<Item = Self> {
        (0..fragment_count(content.len())).map(move |index| Self::of(id, content, index))
    }

    pub(crate) const fn content_len(&self) -> usize {
        self.len as usize
    }

    /// Returns this fragment's byte range within the content.
    pub(crate) fn range(&self) -> Range<usize> {
        range_of(self.index, self.content_len())
    }

    fn is_valid(&self) -> bool {
        let max_len = match self.id.kind {
            ContentKind::Record | ContentKind::Delta => MAX_PUBLISHED_BYTES,
            // Allow one extra byte for the topic length prefix.
            ContentKind::Message => MAX_MESSAGE_BYTES + 1,
        };
        if !self.id.is_valid() || self.content_len() > max_len {
            return false;
        }
        self.index < fragment_count(self.content_len()) && self.range().len() == self.bytes.len()
    }
}

fn range_of(index: u16, content_len: usize) -> Range<usize> {
    let start = usize::from(index) * FRAGMENT_BYTES;
    start..content_len.min(start + FRAGMENT_BYTES)
}

fn fragment_count(len: usize) -> u16 {
    u16::try_from(len.div_ceil(FRAGMENT_BYTES)).expect("content has at most 279 fragments")
}

/// Requests a record, delta or message. A record or delta request may be answered with a full
/// record of the same or a newer version.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Request {
    pub(crate) id: ContentId,
    /// The fragments that the requester already has.
    pub(crate) received: FragmentSet,
    /// The maximum number of fragments in the answer.
    pub(crate) limit: u8,
}

impl Request {
    /// Returns the fragments of `content` to send in reply. If `id` differs from the requested id,
    /// `received` doesn't apply and the content is sent from the start.
    pub(crate) fn answer(&self, id: ContentId, content: &[u8]) -> Vec<Item> {
        let received = if id == self.id { &self.received } else { &FragmentSet::default() };
        let indices = received.missing(content.len()).take(self.limit.into());
        indices.map(|index| Item::Requested(Fragment::of(id, content, index))).collect()
    }

    fn is_valid(&self) -> bool {
        let max_bytes = usize::from(fragment_count(MAX_PUBLISHED_BYTES)).div_ceil(8);
        self.id.is_valid() && self.received.0.len() <= max_bytes
    }
}

/// Announces that a member has published messages up to `number`. It includes the full name,
/// because the member may no longer be in the receiver's table.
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

/// An item in a Transfer datagram.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum Item {
    /// A broadcast fragment. The receiver forwards the content once it is complete.
    New(Fragment),
    /// A fragment sent in reply to a request.
    Requested(Fragment),
    Request(Request),
    /// Acknowledges the message that the receiver published with this number.
    Ack(u64),
    Checkpoint(Checkpoint),
    /// Announces large content instead of sending it. The receiver fetches the content, then offers
    /// it to its own neighbours.
    Offer(ContentId),
}

impl Item {
    /// Returns the items for broadcasting a record or message. A large record is only announced
    /// with an `Offer`. Messages are sent in full, so that the send rate limit slows down a fast
    /// publisher (see the test `long_messages_arrive_without_missed`).
    pub(crate) fn broadcast_of(id: ContentId, content: &[u8]) -> Vec<Self> {
        match id.kind {
            ContentKind::Record | ContentKind::Delta => Self::offer_if_long(id, content),
            ContentKind::Message => Fragment::all(id, content).map(Self::New).collect(),
        }
    }

    /// Returns an `Offer` if the content is large, or its fragments otherwise.
    pub(crate) fn offer_if_long(id: ContentId, content: &[u8]) -> Vec<Self> {
        if content.len() > MAX_BROADCAST_FRAGMENTS * FRAGMENT_BYTES {
            return vec![Self::Offer(id)];
        }
        Fragment::all(id, content).map(Self::New).collect()
    }

    /// Returns the id of the content that this item refers to, or `None` for an `Ack`.
    pub(crate) fn subject(&self) -> Option<ContentId> {
        match self {
            Self::New(fragment) | Self::Requested(fragment) => Some(fragment.id),
            Self::Request(request) => Some(request.id),
            Self::Offer(id) => Some(*id),
            Self::Ack(_) => None,
            Self::Checkpoint(last) => Some(ContentId::message(last.origin(), last.number)),
        }
    }

    /// Returns whether all numbers and lengths are within the protocol's limits.
    pub(super) fn is_valid(&self) -> bool {
        match self {
            Self::New(fragment) | Self::Requested(fragment) => fragment.is_valid(),
            Self::Request(request) => request.is_valid(),
            Self::Offer(id) => id.is_valid(),
            Self::Ack(_) => true,
            Self::Checkpoint(last) => (1..MAX_NUMBER).contains(&last.number),
        }
    }
}
