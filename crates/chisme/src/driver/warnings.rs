//! Adds failed sends and injected faults to the node's [`Warning`]s, and logs each kind once.

use std::io;
use std::mem::{Discriminant, discriminant};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use chisme_proto::{Node, Warning, variants};

/// How long and how often sends must fail before they cause a warning. A full buffer or a changing
/// route clears sooner.
const SEND_FAILURE_THRESHOLD: Duration = Duration::from_secs(3);
const MIN_SEND_FAILURES: u64 = 5;

/// How long after the last failed send the warning ends.
const SEND_FAILURE_MEMORY: Duration = Duration::from_secs(30);

/// The minimum interval between log lines about one kind of warning.
const LOG_INTERVAL: Duration = Duration::from_secs(3_600);

#[derive(Default)]
pub(super) struct Warnings {
    failed_sends: Option<FailedSends>,
    injected_fault: Option<Warning>,
    /// When each kind was last logged.
    logged: Vec<(Discriminant<Warning>, Instant)>,
}

struct FailedSends {
    first: Instant,
    last: Instant,
    count: u64,
    warning: Warning,
}

impl Warnings {
    pub(super) fn send_failed(&mut self, to: SocketAddr, error: &io::Error, now: Instant) {
        let earlier = self.recent_failures(now);
        let first = earlier.map_or(now, |failures| failures.first);
        let count = earlier.map_or(1, |failures| failures.count + 1);
        let warning = variants::send_fails(to, error.to_string());
        self.failed_sends = Some(FailedSends { first, last: now, count, warning });
    }

    pub(super) fn set_blocked(&mut self, blocked: Vec<SocketAddr>) {
        self.injected_fault =
            if blocked.is_empty() { None } else { Some(variants::fault_injected(blocked)) };
    }

    pub(super) fn current(&self, node: &Node, now: Instant) -> Vec<Warning> {
        let mut warnings = node.warnings();
        warnings.extend(self.injected_fault.clone());
        if let Some(failures) = self.recent_failures(now)
            && failures.last - failures.first >= SEND_FAILURE_THRESHOLD
            && failures.count >= MIN_SEND_FAILURES
        {
            warnings.push(failures.warning.clone());
        }
        warnings
    }

    pub(super) fn log_new(&mut self, node: &Node, now: Instant) {
        self.logged.retain(|(_, at)| now - *at < LOG_INTERVAL);
        for warning in self.current(node, now) {
            // The user has chosen the first, and the second is logged at startup, with its error.
            if matches!(warning, Warning::LifelinesDisabled | Warning::NotListening) {
                continue;
            }
            let kind = discriminant(&warning);
            if self.logged.iter().all(|(logged, _)| *logged != kind) {
                self.logged.push((kind, now));
                tracing::warn!("{warning}");
            }
        }
    }

    fn recent_failures(&self, now: Instant) -> Option<&FailedSends> {
        self.failed_sends.as_ref().filter(|failures| now - failures.last < SEND_FAILURE_MEMORY)
    }
}
