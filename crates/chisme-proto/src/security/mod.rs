//! Authentication and replay protection. Every datagram passes through this component, in both
//! directions.
//!
//! | file | subject |
//! |---|---|
//! | `inbound`, `outbound` | opens incoming datagrams and seals outgoing ones |
//! | `replay` | rejects replayed datagrams; `name_map` stores its windows |
//! | `rate_limits` | limits replies to unvalidated addresses |
//! | `rejections` | counts and reports rejected datagrams |
//! | `key_rotation` | changes the keys of all members |

mod inbound;
mod key_rotation;
mod name_map;
mod outbound;
mod rate_limits;
mod rejections;
mod replay;

use std::time::Duration;

use crate::limit::OncePer;
use crate::types::Index;
use crate::wire::envelope::{Salt, Sequence};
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
    salt: Salt,
    sequence: Sequence,
    pub(crate) windows: Windows,
    answers: Answers,
    rejections: Rejections,
    /// Limits the rate of unsolicited dials and `Echo` datagrams to each member.
    pub(crate) unrequested: OncePer<Index>,
    key_changes: KeyChanges,
}

impl Security {
    pub(crate) fn new(keys: KeyRing, salt: Salt, now: Instant) -> Self {
        Self {
            keys,
            saved_key: None,
            salt,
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
