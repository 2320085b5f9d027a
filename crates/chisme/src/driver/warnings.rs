//! Adds socket errors and injected faults to the node's [`Warning`]s, and limits their repetition.

use std::io;
use std::mem::{Discriminant, discriminant};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use chisme_proto::{Node, Warning, variants};

use crate::system::os;

/// How long and how often a failure must recur before it causes a warning. A full buffer, a
/// changing route or a wave of joins clears sooner.
const FAILURE_THRESHOLD: Duration = Duration::from_secs(3);
const MIN_FAILURES: u64 = 5;

/// How long after the last failure its warning ends.
const FAILURE_MEMORY: Duration = Duration::from_secs(30);

/// The minimum interval between reports of one kind of warning.
const REPORT_INTERVAL: Duration = Duration::from_hours(1);

#[derive(Default)]
pub(super) struct Warnings {
    failed_sends: Option<Failures>,
    refused_connections: Option<Failures>,
    /// The warning, and when a socket last failed for this reason.
    out_of_descriptors: Option<(Warning, Instant)>,
    injected_fault: Option<Warning>,
    /// When each kind was last reported.
    reported: Vec<(Discriminant<Warning>, Instant)>,
}

/// A series of failures of one kind.
struct Failures {
    first: Instant,
    last: Instant,
    count: u64,
    warning: Warning,
}

impl Warnings {
    pub(super) fn send_failed(&mut self, to: SocketAddr, error: &io::Error, now: Instant) {
        Failures::add(&mut self.failed_sends, variants::send_fails(to, error.to_string()), now);
    }

    pub(super) fn connection_refused(&mut self, from: IpAddr, now: Instant) {
        Failures::add(&mut self.refused_connections, variants::lifelines_full(from), now);
    }

    /// Notes the error if it means that the process has no file descriptors left.
    pub(super) fn socket_failed(&mut self, error: &io::Error, now: Instant) {
        if os::is_out_of_descriptors(error) {
            self.out_of_descriptors = Some((variants::out_of_descriptors(error.to_string()), now));
        }
    }

    pub(super) fn set_blocked(&mut self, blocked: Vec<SocketAddr>) {
        self.injected_fault =
            if blocked.is_empty() { None } else { Some(variants::fault_injected(blocked)) };
    }

    pub(super) fn current(&self, node: &Node, now: Instant) -> Vec<Warning> {
        let mut warnings = node.warnings();
        warnings.extend(self.injected_fault.clone());
        for failures in self.failed_sends.iter().chain(&self.refused_connections) {
            warnings.extend(failures.warning(now));
        }
        if let Some((warning, _)) = &self.out_of_descriptors {
            // The core cannot tell why its lifelines fail, and blames a firewall.
            warnings.retain(|warning| !matches!(warning, Warning::TcpBlocked { .. }));
            warnings.push(warning.clone());
        }
        warnings
    }

    /// Returns the current warnings whose kind was not reported recently.
    pub(super) fn take_new(&mut self, node: &Node, now: Instant) -> Vec<Warning> {
        self.recheck_descriptors(now);
        self.reported.retain(|(_, at)| now - *at < REPORT_INTERVAL);
        let mut new = Vec::new();
        for warning in self.current(node, now) {
            // The user has chosen the first, and the second is logged at startup, with its error.
            if matches!(warning, Warning::LifelinesDisabled | Warning::NotListening) {
                continue;
            }
            let kind = discriminant(&warning);
            if self.reported.iter().all(|(reported, _)| *reported != kind) {
                self.reported.push((kind, now));
                new.push(warning);
            }
        }
        new
    }

    /// Ends an old warning unless a new socket fails too. An idle node opens none by itself.
    fn recheck_descriptors(&mut self, now: Instant) {
        let expired = self.out_of_descriptors.take_if(|(_, at)| now - *at >= FAILURE_MEMORY);
        if expired.is_some()
            && let Err(error) = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))
        {
            self.socket_failed(&error, now);
        }
    }
}

impl Failures {
    fn add(series: &mut Option<Self>, warning: Warning, now: Instant) {
        let earlier = series.take().filter(|earlier| earlier.is_recent(now));
        let (first, count) = earlier.map_or((now, 0), |earlier| (earlier.first, earlier.count));
        *series = Some(Self { first, last: now, count: count + 1, warning });
    }

    fn warning(&self, now: Instant) -> Option<Warning> {
        let has_lasted = self.last - self.first >= FAILURE_THRESHOLD && self.count >= MIN_FAILURES;
        (has_lasted && self.is_recent(now)).then(|| self.warning.clone())
    }

    fn is_recent(&self, now: Instant) -> bool {
        now - self.last < FAILURE_MEMORY
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_a_warning_only_while_they_last() {
        let start = Instant::now();
        let mut series = None;
        let mut warned = Vec::new();
        for seconds in [0, 0, 0, 0, 0, 3, 32, 62] {
            let now = start + Duration::from_secs(seconds);
            Failures::add(&mut series, Warning::NotListening, now);
            let failures = series.as_ref().expect("there was a failure");
            assert_eq!(failures.warning(now + FAILURE_MEMORY), None);
            warned.extend(failures.warning(now).map(|_| seconds));
        }
        assert_eq!(warned, [3, 32]);
    }
}
