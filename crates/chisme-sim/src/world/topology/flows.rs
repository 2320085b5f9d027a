//! The flow table of a NAT: address translations, which expire when a flow is idle.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::Instant;

/// The maximum number of entries in the translation table. Each flow takes two entries, and new
/// flows are dropped while the table is full.
const MAX_TRANSLATIONS: usize = 32_768;

/// The port at which the search for a free source port restarts after reaching 65535.
const FIRST_PORT: u16 = 1_024;

/// A datagram's source and destination addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ends {
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
}

impl Ends {
    /// Swaps source and destination, as in a reply.
    pub(super) const fn reversed(self) -> Self {
        Self { from: self.to, to: self.from }
    }
}

/// The flows through one NAT or virtual address.
#[derive(Debug)]
pub(super) struct Flows {
    /// The idle timeout for flows.
    lifetime: Duration,
    /// Maps original address pairs to translated pairs. Each flow has one entry per direction.
    translations: BTreeMap<Ends, Translation>,
}

#[derive(Debug)]
struct Translation {
    result: Ends,
    until: Instant,
}

impl Flows {
    pub(super) const fn new(lifetime: Duration) -> Self {
        Self { lifetime, translations: BTreeMap::new() }
    }

    /// Returns whether `ends` belongs to an unexpired flow.
    pub(super) fn has(&self, ends: Ends, now: Instant) -> bool {
        self.translations.get(&ends).is_some_and(|translation| translation.until >= now)
    }

    /// Translates `ends` and refreshes the flow's idle timeout in both directions. Returns `None`
    /// if no unexpired flow matches.
    pub(super) fn translate(&mut self, ends: Ends, now: Instant) -> Option<Ends> {
        if !self.has(ends, now) {
            return None;
        }
        let until = now + self.lifetime;
        let there = self.translations.get_mut(&ends)?;
        there.until = until;
        let result = there.result;
        if let Some(back) = self.translations.get_mut(&result.reversed()) {
            back.until = until;
        }
        Some(result)
    }

    /// Adds a flow whose datagrams are translated from `ends` to `result`, and returns the
    /// translation. Returns `None` if the table is full.
    ///
    /// As in Linux, the source port is remapped if replies would collide with another flow.
    pub(super) fn add(&mut self, ends: Ends, mut result: Ends, now: Instant) -> Option<Ends> {
        if self.translations.len() >= MAX_TRANSLATIONS {
            self.translations.retain(|_, translation| translation.until >= now);
        }
        if self.translations.len() >= MAX_TRANSLATIONS {
            return None;
        }
        while self.has(result.reversed(), now) {
            let next_port = result.from.port().checked_add(1);
            result.from.set_port(next_port.unwrap_or(FIRST_PORT));
        }
        let until = now + self.lifetime;
        let back = Translation { result: ends.reversed(), until };
        self.translations.insert(ends, Translation { result, until });
        self.translations.insert(result.reversed(), back);
        Some(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secs;

    const START: Instant = Instant::from_nanos(0);

    fn ends(from: &str, to: &str) -> Ends {
        Ends { from: from.parse().expect("an address"), to: to.parse().expect("an address") }
    }

    #[test]
    fn flow_expires_only_when_idle() {
        let mut flows = Flows::new(secs(30));
        let inside = ends("172.17.0.2:4747", "10.0.0.1:4747");
        let outside = ends("10.0.0.2:4747", "10.0.0.1:4747");
        assert_eq!(flows.translate(inside, START), None);
        assert_eq!(flows.add(inside, outside, START), Some(outside));
        let answer = flows.translate(outside.reversed(), START + secs(30));
        assert_eq!(answer, Some(inside.reversed()));
        assert_eq!(flows.translate(inside, START + secs(60)), Some(outside));
        assert_eq!(flows.translate(inside, START + secs(91)), None);
    }

    #[test]
    fn colliding_flow_gets_a_different_source_port() {
        let mut flows = Flows::new(secs(30));
        let outside = ends("10.0.0.2:4747", "10.0.0.1:4747");
        flows.add(ends("172.17.0.2:4747", "10.0.0.1:4747"), outside, START);
        let second = flows.add(ends("172.17.0.7:4747", "10.0.0.1:4747"), outside, START);
        assert_eq!(second, Some(ends("10.0.0.2:4748", "10.0.0.1:4747")));
    }

    #[test]
    fn full_table_drops_new_flows_until_old_flows_expire() {
        let mut flows = Flows::new(secs(30));
        let to: SocketAddr = "10.0.0.1:4747".parse().expect("an address");
        for n in 0..MAX_TRANSLATIONS / 2 {
            let from = SocketAddr::from(([172, 17, 0, 2], u16::try_from(n + 1).expect("a port")));
            let ends = Ends { from, to };
            assert!(flows.add(ends, ends, START).is_some());
        }
        let late = ends("172.17.0.2:60000", "10.0.0.1:4747");
        assert_eq!(flows.add(late, late, START + secs(30)), None);
        assert_eq!(flows.add(late, late, START + secs(31)), Some(late));
        assert_eq!(flows.translations.len(), 2);
    }
}
