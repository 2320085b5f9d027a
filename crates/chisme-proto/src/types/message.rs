//! A message to all members, and the datagrams in which it travels. `messages` spreads it.

use std::borrow::Cow;
use std::sync::Arc;

use bincode::{BorrowDecode, Encode};

use super::NameHash;
use crate::{NodeName, Session};

/// The longest message, in bytes of topic and data together.
pub const MAX_MESSAGE_BYTES: usize = 16 * 1024;

/// The longest part of a message, in bytes of topic and data together. It fits one datagram of any member, whatever its name.
pub(crate) const MAX_PART_BYTES: usize = 800;

/// The longest latest message, in bytes of topic and data together. It fits one datagram, unless the names of the members have
/// more than 80 bytes.
pub const MAX_LATEST_MESSAGE_BYTES: usize = 1_000;

/// The longest topic of a message, in bytes.
pub const MAX_TOPIC_BYTES: usize = 128;

/// The limit of topics with a latest message, and of the bytes of these messages together.
pub const MAX_LATEST_TOPICS: usize = 256;
pub(crate) const MAX_LATEST_BYTES: usize = 64 * 1024;

/// A sender uses lower numbers and versions only. So no sum of two of them overflows.
pub(crate) const MAX_NUMBER: u64 = 1 << 62;

/// Whether a message replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageKind {
    /// It goes to the members that are up now.
    Once,
    /// It replaces the latest message of its topic. Later subscribers and newcomers get it first.
    Latest,
}

/// A message that a member has published.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The member. It may be this node itself.
    pub from: NodeName,
    /// The session of the member when it published the message.
    pub session: Session,
    /// The number of the message in that session, from 1.
    pub number: u64,
    /// The topic.
    pub topic: Arc<str>,
    /// The content.
    pub data: Arc<[u8]>,
    /// Whether later subscribers and newcomers get it first.
    pub kind: MessageKind,
}

impl Message {
    /// Returns the content as text. Bytes that are not UTF-8 are replaced.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.data)
    }
}

/// What a subscriber gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    /// A message.
    Message(Message),
    /// Messages of this member are missing, of any topic. Later ones follow.
    Missed {
        /// The member.
        from: NodeName,
    },
}

impl Received {
    /// Returns the member that has sent the message, or whose messages are missing.
    pub const fn from(&self) -> &NodeName {
        match self {
            Self::Message(message) => &message.from,
            Self::Missed { from } => from,
        }
    }
}

/// Why a message was not published, or perhaps not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The topic is empty or too long.
    #[error("a topic has 1 to {MAX_TOPIC_BYTES} bytes")]
    Topic,
    /// The message has more than [`MAX_MESSAGE_BYTES`].
    #[error(
        "a message may have {MAX_MESSAGE_BYTES} bytes with its topic, this one has {0}: send the name of the data instead"
    )]
    TooLong(usize),
    /// The latest message has more than [`MAX_LATEST_MESSAGE_BYTES`].
    #[error(
        "a latest message may have {MAX_LATEST_MESSAGE_BYTES} bytes with its topic, fewer if the name of the node is long, and this one has {0}: send the name of the data instead"
    )]
    LatestTooLong(usize),
    /// Too many topics have a latest message, or these are too long together.
    #[error("at most {MAX_LATEST_TOPICS} topics can have a latest message, of 64 KiB together")]
    TooManyTopics,
    /// Too many messages of this node wait for an answer.
    #[error("too many messages of this node are under way: wait for the answers")]
    Busy,
    /// Not enough members have said within 5 s that they have the message. Some may have it.
    #[error("no two members have confirmed the message within 5 s; some may have it")]
    NotConfirmed,
}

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
pub(crate) struct Sent {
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

impl Sent {
    /// Returns the length of topic and data.
    pub(crate) fn len(&self) -> usize {
        self.topic.len() + self.data.len()
    }

    /// Returns the number of the last part of the message.
    pub(crate) fn last_part(&self) -> u64 {
        self.number + u64::from(self.parts_after)
    }

    fn is_sound(&self) -> bool {
        let has_other_parts = self.parts_before > 0 || self.parts_after > 0;
        if self.version > 0 && has_other_parts {
            return false;
        }
        if self.number == 0 || self.number.max(self.version) >= MAX_NUMBER {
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
    fn is_sound(&self) -> bool {
        (1..MAX_NUMBER).contains(&self.last) && self.first <= self.last + 1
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
    pub(crate) sent: Sent,
}

impl LatestRow {
    fn is_sound(&self) -> bool {
        let is_from_sender = self.sent.origin.hash == NameHash::of(&self.from);
        is_from_sender && self.sent.version > 0 && self.sent.is_sound()
    }
}

/// The content of a datagram of kind Message.
#[derive(Clone, Debug, PartialEq, Eq, Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) enum MessageBody {
    /// New messages, which the receiver forwards.
    New(Vec<Sent>),
    /// Messages for which the receiver has asked.
    Repeated(Vec<Sent>),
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
    AskLatest,
    Latest(Vec<LatestRow>),
}

impl MessageBody {
    /// Returns whether all numbers and lengths are such as a member can send.
    pub(crate) fn is_sound(&self) -> bool {
        match self {
            Self::New(all) | Self::Repeated(all) => all.iter().all(Sent::is_sound),
            Self::Missing(ranges) => ranges.iter().all(|range| range.first <= range.last),
            Self::Streams(page) => page.rows.iter().all(StreamRow::is_sound),
            Self::Latest(rows) => rows.iter().all(LatestRow::is_sound),
            Self::Ack(_) | Self::Compare { .. } | Self::AskLatest => true,
        }
    }
}
