//! A pub/sub message as publishers and subscribers see it, and its limits. `pubsub` spreads it.

use std::borrow::Cow;
use std::sync::Arc;

use crate::{NodeName, Session};

/// The maximum size of a message in bytes, including its topic.
pub const MAX_MESSAGE_BYTES: usize = 16 * 1024;

/// The maximum length of a topic, in bytes.
pub const MAX_TOPIC_BYTES: usize = 128;

/// A message that a member has published.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The publisher, which may be this node.
    pub from: NodeName,
    /// The session of the member when it published the message.
    pub session: Session,
    /// The publisher's message number, starting at 1. Numbering continues if a running process
    /// takes a new session.
    pub number: u64,
    /// The topic.
    pub topic: Arc<str>,
    /// The content.
    pub data: Arc<[u8]>,
}

impl Message {
    /// Returns the content as text. Bytes that are not UTF-8 are replaced.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.data)
    }
}

/// An item that a subscriber receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    /// A message published by a member of the cluster.
    Message(Message),
    /// Messages may have been lost before this point, from any sender and on any topic. Reload any
    /// state that you keep up to date through messages.
    Missed,
}

/// Why publishing a message failed. Check
/// [`may_have_been_delivered`](Self::may_have_been_delivered) before you retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The topic is empty or too long.
    #[error("the message was not sent: its topic must have 1 to {MAX_TOPIC_BYTES} bytes")]
    Topic,
    /// The message, including its topic, is larger than [`MAX_MESSAGE_BYTES`].
    #[error(
        "the message was not sent: the limit is {MAX_MESSAGE_BYTES} bytes including the topic, and this one has {0}; send a reference to the data instead"
    )]
    TooLong(usize),
    /// Too many of this node's messages are queued or awaiting confirmation.
    #[error("the message was not sent: too many messages of this node are in flight; retry later")]
    Busy,
    /// The node was still [joining](crate::NodeState::Joining) after 5 s.
    #[error(
        "the message was not sent: this node has not joined the cluster within 5 s; check its seeds and its cookie"
    )]
    NotJoined,
    /// The node has been frozen for 5 s, because the application's runtime has stalled.
    #[error(
        "the message was not sent: the tokio runtime that started this node has stalled; see Builder::watch_runtime"
    )]
    Stalled,
    /// The node is leaving, or has stopped.
    #[error("the message was not sent: this node has stopped")]
    Stopped,
    /// The message was sent, but no other member has confirmed it: the 5 s timeout expired, the
    /// last peer went missing less than a minute ago, or this node stopped. Unless the node has
    /// stopped, its own subscribers have the message. Others may still receive it.
    #[error("the message may have been delivered, but no other member has confirmed it")]
    NotConfirmed,
}

impl PublishError {
    /// Returns whether some subscribers may receive the message. If not, a retry cannot duplicate
    /// it.
    pub const fn may_have_been_delivered(self) -> bool {
        matches!(self, Self::NotConfirmed)
    }
}
