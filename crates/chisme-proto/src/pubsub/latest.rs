//! The latest message of each topic. It outlives its sender.

use std::collections::BTreeMap;

use crate::types::{Digest, MAX_LATEST_BYTES, MAX_LATEST_TOPICS, NameHash};
use crate::wire::{LatestRow, MessagePart};
use crate::{NodeName, Session, Usage};

#[derive(Debug, Default)]
pub(super) struct Latest {
    topics: BTreeMap<String, LatestRow>,
    bytes: usize,
}

/// The result of adding a message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Put {
    /// It is the latest message of its topic now.
    Latest,
    /// A later one is known, or this one.
    Outdated,
    /// There is no room for it.
    Full,
}

impl Latest {
    pub(super) fn usage(&self) -> [Usage; 2] {
        [
            Usage::new("latest_messages", self.topics.len(), MAX_LATEST_TOPICS),
            Usage::new("latest_message_bytes", self.bytes, MAX_LATEST_BYTES),
        ]
    }

    pub(super) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &LatestRow> {
        self.topics.values()
    }

    /// Returns the version of the next message of a topic.
    pub(super) fn next_version(&self, topic: &str) -> u64 {
        self.topics.get(topic).map_or(0, |row| row.sent.version) + 1
    }

    /// Returns whether there is room for a message of this length.
    pub(super) fn has_room(&self, topic: &str, len: usize) -> bool {
        match self.topics.get(topic) {
            Some(old) => self.bytes - old.sent.len() + len <= MAX_LATEST_BYTES,
            None => self.topics.len() < MAX_LATEST_TOPICS && self.bytes + len <= MAX_LATEST_BYTES,
        }
    }

    /// Adds a message, unless a later one is known. The higher version counts, of two equal ones the higher name, and of two
    /// processes with that name the newer one.
    pub(super) fn put(&mut self, from: &NodeName, sent: &MessagePart) -> Put {
        if let Some(known) = self.topics.get(&sent.topic) {
            let known = (known.sent.version, &known.from, known.sent.origin.session);
            if known >= (sent.version, from, sent.origin.session) {
                return Put::Outdated;
            }
        }
        // Two members may add the last topic at the same time. All keep the one that comes first in the alphabet.
        while !self.has_room(&sent.topic, sent.len())
            && let Some(last) = self.topics.last_entry()
            && *last.key() > sent.topic
        {
            self.bytes -= last.remove().sent.len();
        }
        if !self.has_room(&sent.topic, sent.len()) {
            return Put::Full;
        }
        let row = LatestRow { from: from.clone(), sent: sent.clone() };
        self.bytes += sent.len();
        if let Some(old) = self.topics.insert(sent.topic.clone(), row) {
            self.bytes -= old.sent.len();
        }
        Put::Latest
    }

    /// Returns a digest of all versions, like that of members whose names are the topics. The first half of the sender's
    /// name hash and its session stand for the session.
    pub(super) fn digest(&self) -> u64 {
        let mut digest = Digest::default();
        for (topic, row) in &self.topics {
            let origin = row.sent.origin;
            let sender = Session::from_u64(origin.hash.high() ^ origin.session.to_u64());
            digest.add(NameHash::of_text(topic), sender, row.sent.version);
        }
        digest.to_u64()
    }
}
