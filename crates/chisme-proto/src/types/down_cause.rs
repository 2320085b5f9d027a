//! Why a member is down.

use std::fmt;
use std::time::Duration;

use super::{NodeName, numbered};

numbered! {
    /// The evidence on which a member was declared down.
    #[non_exhaustive]
    pub enum DownReason {
        /// The member did not answer any probes, either directly or through relays. Its host may be
        /// down, or the network may be partitioned.
        NoResponse = 0 "no_response",
        /// The member's host is up, but reports that no process is listening on the member's port.
        /// A firewall that rejects all traffic has the same effect.
        ProcessExited = 1 "process_exited",
        /// The member's host answered, but the process stayed silent for longer than `max_freeze`.
        /// A firewall that drops only UDP, or a TCP proxy for a dead host, has the same effect.
        Frozen = 2 "frozen",
        /// A newer process has joined under the member's name, and the old process no longer
        /// answers.
        Restarted = 3 "restarted",
    }
}

/// Why a member is down, and which node detected it.
///
/// `Display` gives a human-readable line, such as
/// `no response for 3.3 s, even through relays (reported by a@lab, confirmed)`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct DownCause {
    /// The evidence of the node that detected the failure.
    pub reason: DownReason,
    /// How long that node had probed the member without an answer, in whole milliseconds. For
    /// [`DownReason::NoResponse`], an answer of its host counts too. Zero for
    /// [`DownReason::Restarted`].
    pub silence: Duration,
    /// The member that detected the failure. This node then probed the failed member itself, and
    /// got no answer either. None if this node detected the failure.
    pub reported_by: Option<NodeName>,
}

impl DownCause {
    /// Returns the cause of a failure that this node has detected. `silence` is rounded down to
    /// milliseconds.
    pub(crate) const fn new(reason: DownReason, silence: Duration) -> Self {
        let silence = Duration::new(silence.as_secs(), silence.subsec_millis() * 1_000_000);
        Self { reason, silence, reported_by: None }
    }

    pub(crate) const fn restarted() -> Self {
        Self::new(DownReason::Restarted, Duration::ZERO)
    }
}

impl fmt::Display for DownCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.silence.as_secs_f64();
        match self.reason {
            DownReason::NoResponse => {
                write!(f, "no response for {seconds:.1} s, even through relays")?;
            }
            DownReason::ProcessExited => f.write_str("the process exited")?,
            DownReason::Frozen => write!(f, "frozen for {seconds:.1} s while its host answered")?,
            DownReason::Restarted => f.write_str("replaced by a restart")?,
        }
        match &self.reported_by {
            Some(reporter) => write!(f, " (reported by {reporter}, confirmed)"),
            None => Ok(()),
        }
    }
}
