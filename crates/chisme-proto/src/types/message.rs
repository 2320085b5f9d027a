//! A pub/sub message as publishers and subscribers see it, and its limits. `pubsub` spreads it.

use std::borrow::Cow;
use std::sync::Arc;

use crate::{NodeName, Session};

/// The longest message, in bytes of topic and data together.
pub const MAX_MESSAGE_BYTES: usize = 16 * 1024;

/// The longest latest message, in bytes of topic and data together. It fits one datagram, unless the names of the members have
/// more than 80 bytes.
pub const MAX_LATEST_MESSAGE_BYTES: usize = 1_000;

/// The longest topic of a message, in bytes.
pub const MAX_TOPIC_BYTES: usize = 128;

/// The limit of topics with a latest message, and of the bytes of these messages together.
pub const MAX_LATEST_TOPICS: usize = 256;
pub(crate) const MAX_LATEST_BYTES: usize = 64 * 1024;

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
