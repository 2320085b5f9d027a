//! The body of a Transfer datagram, which carries records and messages, and the fragments in which both travel.

use std::ops::Range;

use bincode::{BorrowDecode, Encode};

use crate::types::{MAX_PUBLISHED_BYTES, NameHash};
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

/// What a member publishes. Records and messages each have numbers of their own, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum ContentKind {
    Record,
    Message,
    /// The difference that leads to the record version with this number from the version before.
    Delta,
}

/// Names one version of a record, its delta, or one message.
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

/// Some fragments of a record or message: one bit for each, starting with the lowest bit of the
/// first byte.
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
        let place = usize::from(index / 8);
        if self.0.len() <= place {
            self.0.resize(place + 1, 0);
        }
        self.0[place] |= 1 << (index % 8);
    }

    /// Returns the fragments of content with `len` bytes that are not in the set.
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

    /// Returns where the bytes of this fragment belong in the content.
    pub(crate) fn range(&self) -> Range<usize> {
        range_of(self.index, self.content_len())
    }

    fn is_valid(&self) -> bool {
        let max_len = match self.id.kind {
            ContentKind::Record | ContentKind::Delta => MAX_PUBLISHED_BYTES,
            // One more byte has the length of the topic.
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
    u16::try_from(len.div_ceil(FRAGMENT_BYTES)).expect("content has at most 277 fragments")
}

/// Asks for a record, a delta or a message. A whole record of that or a newer version also answers
/// the first two.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Request {
    pub(crate) id: ContentId,
    /// The fragments that need not be sent.
    pub(crate) received: FragmentSet,
    /// The maximum number of fragments in the answer.
    pub(crate) limit: u8,
}

impl Request {
    /// Returns the fragments of `content` that answer this request. `id` may name other content
    /// than the requested one, which is then sent from its start.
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
            ContentKind::Record | ContentKind::Delta => Self::offer_if_long(id, content),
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
            Self::Request(request) => request.is_valid(),
            Self::Offer(id) => id.is_valid(),
            Self::Ack(_) => true,
            Self::Checkpoint(last) => (1..MAX_NUMBER).contains(&last.number),
        }
    }
}
