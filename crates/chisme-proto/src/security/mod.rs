//! Authentication, encryption and replay protection. Every datagram passes through this component,
//! in both directions.

mod inbound; // opens incoming datagrams
mod key_rotation; // changes the keys of all members
mod name_map; // stores the replay windows
mod outbound; // seals outgoing datagrams
mod rate_limits; // limits replies to unvalidated addresses
mod rejections; // counts and reports rejected datagrams
mod replay; // rejects replayed datagrams

use std::time::Duration;

use crate::limit::OncePer;
use crate::types::Index;
use crate::wire::envelope::Sequence;
use crate::{Instant, KeyId, KeyRing, Usage};
use key_rotation::KeyChanges;
use rate_limits::Answers;
use rejections::Rejections;
use replay::Windows;

pub(crate) use inbound::{Datagram, Inbound};

/// The size to which `Hello` and `Proof` datagrams are padded. To prevent amplification attacks, a
/// `HelloAck` never exceeds this size.
const PADDED_HANDSHAKE_LEN: usize = 448;

/// The minimum interval between unsolicited dials or Echos to the same member.
const UNREQUESTED_PERIOD: Duration = Duration::from_millis(100);
const MAX_UNREQUESTED: usize = 4_096;

#[derive(Debug)]
pub(crate) struct Security {
    pub(crate) keys: KeyRing,
    /// The key whose cookie is persisted and will be loaded on the next start.
    pub(crate) saved_key: Option<KeyId>,
    sequence: Sequence,
    pub(crate) windows: Windows,
    answers: Answers,
    rejections: Rejections,
    /// Limits the rate of unsolicited dials and `Echo` datagrams to each member.
    pub(crate) unrequested: OncePer<Index>,
    key_changes: KeyChanges,
}

impl Security {
    pub(crate) fn new(keys: KeyRing, now: Instant) -> Self {
        Self {
            keys,
            saved_key: None,
            sequence: Sequence::default(),
            windows: Windows::default(),
            answers: Answers::new(now),
            rejections: Rejections::new(),
            unrequested: OncePer::new(UNREQUESTED_PERIOD, MAX_UNREQUESTED),
            key_changes: KeyChanges::default(),
        }
    }

    pub(crate) fn usage(&self) -> Vec<Usage> {
        let mut all = vec![
            self.windows.usage(),
            self.rejections.usage(),
            self.unrequested.usage("unrequested"),
            self.key_changes.usage(),
        ];
        all.extend(self.answers.usage());
        all
    }
}
