//! The body of a Message datagram: pub/sub messages, acknowledgements and repair requests.

use bincode::{BorrowDecode, Encode};

use crate::types::NameHash;
use crate::{MAX_LATEST_MESSAGE_BYTES, MAX_TOPIC_BYTES, Message, MessageKind, NodeName, Session};

/// The longest part of a message, in bytes of topic and data together. It fits one datagram of any member, whatever its name.
pub(crate) const MAX_PART_BYTES: usize = 800;
/// A sender uses lower numbers and versions only. So no sum of two of them overflows.
pub(crate) const MAX_MESSAGE_NUMBER: u64 = 1 << 62;

/// A sender in one of its sessions. It numbers its messages from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Origin {
    pub(crate) hash: NameHash,
    pub(crate) session: Session,
}

/// A message as it travels, or a part of one that is too long for a datagram.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct MessagePart {
    pub(crate) origin: Origin,
    /// Each part has a number of its own. The message has that of its first part.
    pub(crate) number: u64,
    pub(crate) parts_before: u8,
    pub(crate) parts_after: u8,
    /// The version of the topic, if the message replaces its latest one, else 0.
    pub(crate) version: u64,
    pub(crate) topic: String,
    pub(crate) data: Box<[u8]>,
}

impl MessagePart {
    /// Returns the length of topic and data.
    pub(crate) fn len(&self) -> usize {
        self.topic.len() + self.data.len()
    }

    /// Returns the number of the last part of the message.
    pub(crate) fn last_part(&self) -> u64 {
        self.number + u64::from(self.parts_after)
    }

    fn is_valid(&self) -> bool {
        let has_other_parts = self.parts_before > 0 || self.parts_after > 0;
        if self.version > 0 && has_other_parts {
            return false;
        }
        if self.number == 0 || self.number.max(self.version) >= MAX_MESSAGE_NUMBER {
            return false;
        }
        let has_topic = (1..=MAX_TOPIC_BYTES).contains(&self.topic.len());
        has_topic && self.len() <= MAX_LATEST_MESSAGE_BYTES
    }

    /// Returns the message as its readers get it, with the data of all its parts.
    pub(crate) fn to_message(&self, from: &NodeName, kind: MessageKind, data: &[u8]) -> Message {
        Message {
            from: from.clone(),
            session: self.origin.session,
            number: self.number,
            topic: self.topic.as_str().into(),
            data: data.into(),
            kind,
        }
    }
}

/// "Send me these messages": from one number to another, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct MissingRange {
    pub(crate) origin: Origin,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

/// The last number of a sender, as far as a member knows.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct StreamRow {
    pub(crate) name: NodeName,
    pub(crate) session: Session,
    pub(crate) last: u64,
    /// The first number that concerns the newcomer that has asked. 0 if the sender of the row does not know it.
    pub(crate) first: u64,
    /// For how many seconds others may still lack the last message, even if its sender is gone.
    pub(crate) needed_for: u8,
}

impl StreamRow {
    fn is_valid(&self) -> bool {
        (1..MAX_MESSAGE_NUMBER).contains(&self.last) && self.first <= self.last + 1
    }
}

/// Some of the last numbers that a member knows, those that changed last first.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct StreamPage {
    /// The digest of the last numbers of all senders that are up, or whose last message others may lack.
    pub(crate) digest: u64,
    /// The digest of all latest messages.
    pub(crate) latest: u64,
    /// How many rows come before these, if somebody has asked for the page.
    pub(crate) after: Option<u16>,
    /// Whether no row comes after these, and the sender is no newcomer.
    pub(crate) is_last: bool,
    pub(crate) rows: Vec<StreamRow>,
}

/// The latest message of a topic, with the name of its sender, which may be gone.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct LatestRow {
    pub(crate) from: NodeName,
    pub(crate) sent: MessagePart,
}

impl LatestRow {
    fn is_valid(&self) -> bool {
        let is_from_sender = self.sent.origin.hash == NameHash::of(&self.from);
        is_from_sender && self.sent.version > 0 && self.sent.is_valid()
    }
}

/// The content of a datagram of kind Message.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum MessageBody {
    /// New messages, which the receiver forwards.
    New(Vec<MessagePart>),
    /// Messages for which the receiver has asked.
    Repeated(Vec<MessagePart>),
    /// "I have these messages of yours."
    Ack(Vec<u64>),
    /// Asks for messages.
    Missing(Vec<MissingRange>),
    Streams(StreamPage),
    /// Asks for the rows after the first ones. A newcomer says for how many milliseconds it has known the cluster.
    Compare {
        after: u16,
        age: Option<u32>,
    },
    /// Asks for all latest messages.
    RequestLatest,
    Latest(Vec<LatestRow>),
}

impl MessageBody {
    /// Returns whether all numbers and lengths are such as a member can send.
    pub(crate) fn is_valid(&self) -> bool {
        match self {
            Self::New(all) | Self::Repeated(all) => all.iter().all(MessagePart::is_valid),
            Self::Missing(ranges) => ranges.iter().all(|range| range.first <= range.last),
            Self::Streams(page) => page.rows.iter().all(StreamRow::is_valid),
            Self::Latest(rows) => rows.iter().all(LatestRow::is_valid),
            Self::Ack(_) | Self::Compare { .. } | Self::RequestLatest => true,
        }
    }
}
