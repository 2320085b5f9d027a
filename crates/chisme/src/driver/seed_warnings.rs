//! Logs the seeds' findings while a node has not found its cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{ContactReport, ContactResult};
use tokio::time::Instant;

use crate::seed::SeedStatus;

/// The time between checks. The first dials have ended by the first check.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The time until the first warning if the seeds resolve only to this node, which may simply be the
/// first to start.
const ONLY_SEED_DELAY: Duration = Duration::from_secs(30);
/// The time until a warning is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

const ONLY_SEED_TEXT: &str = "the seeds resolve only to this node: no other node is running yet, \
    or the other nodes are missing from DNS and /etc/hosts";

/// The warnings of one search for the cluster.
#[derive(Debug)]
pub(crate) struct SeedWarnings {
    started: Instant,
    /// When to call [`log`](Self::log) next.
    pub(crate) due: Instant,
    /// When each text was last logged. There is one text for each kind of finding.
    logged: BTreeMap<String, Instant>,
}

impl SeedWarnings {
    pub(crate) fn new(now: Instant) -> Self {
        Self { started: now, due: now + CHECK_INTERVAL, logged: BTreeMap::new() }
    }

    /// Logs each finding that was not logged recently, with its addresses.
    pub(crate) fn log(&mut self, seeds: &[SeedStatus], now: Instant) {
        let full_names: Vec<&String> = seeds.iter().flat_map(|seed| &seed.full_names).collect();
        let findings: Vec<&ContactReport> = seeds.iter().flat_map(|seed| &seed.findings).collect();
        for (text, addresses) in self.take_new(&findings, now) {
            tracing::warn!(target: "chisme::seed", ?addresses, ?full_names, "{text}");
        }
    }

    fn take_new(
        &mut self,
        findings: &[&ContactReport],
        now: Instant,
    ) -> BTreeMap<String, Vec<SocketAddr>> {
        self.due = now + CHECK_INTERVAL;
        self.logged.retain(|_, at| now - *at < WARNING_INTERVAL);
        let is_only_seed = findings.iter().all(|one| one.result == ContactResult::Ourselves);
        let mut warnings: BTreeMap<String, Vec<SocketAddr>> = BTreeMap::new();
        for ContactReport { addr, result } in findings {
            // A refusal is logged as an event.
            let text = if result.is_unanswered() {
                format!("no seed answers: {result}")
            } else if is_only_seed && now - self.started >= ONLY_SEED_DELAY {
                ONLY_SEED_TEXT.to_owned()
            } else {
                continue;
            };
            if !self.logged.contains_key(&text) {
                warnings.entry(text).or_default().push(*addr);
            }
        }
        self.logged.extend(warnings.keys().map(|text| (text.clone(), now)));
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of warnings for a seed with this finding, `seconds` after the start.
    fn count(warnings: &mut SeedWarnings, result: ContactResult, seconds: u64) -> usize {
        let finding = ContactReport { addr: ([10, 0, 0, 1], 4747).into(), result };
        warnings.take_new(&[&finding], warnings.started + Duration::from_secs(seconds)).len()
    }

    #[test]
    fn finding_is_logged_when_it_is_new_and_after_ten_minutes() {
        let mut warnings = SeedWarnings::new(Instant::now());
        assert_eq!(count(&mut warnings, ContactResult::Pending, 10), 0);
        assert_eq!(count(&mut warnings, ContactResult::PortClosed, 20), 1);
        assert_eq!(count(&mut warnings, ContactResult::NoGreeting, 30), 1);
        assert_eq!(count(&mut warnings, ContactResult::PortClosed, 610), 0);
        assert_eq!(count(&mut warnings, ContactResult::PortClosed, 620), 1);
    }

    #[test]
    fn node_that_is_its_only_seed_warns_after_30_s() {
        let mut warnings = SeedWarnings::new(Instant::now());
        assert_eq!(count(&mut warnings, ContactResult::Ourselves, 20), 0);
        assert_eq!(count(&mut warnings, ContactResult::Ourselves, 30), 1);
    }
}
