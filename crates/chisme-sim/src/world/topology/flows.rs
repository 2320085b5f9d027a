//! The flow table of a NAT: address translations, which expire when a flow is idle.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::Instant;

/// The maximum number of translations: two for each flow. While all of them are in use, new flows are dropped.
const MAX_TRANSLATIONS: usize = 32_768;

/// The first port that a NAT gives to a flow after the last one.
const FIRST_PORT: u16 = 1_024;

/// The source and the destination of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ends {
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
}

impl Ends {
    /// Returns the ends of an answer.
    pub(super) const fn reversed(self) -> Self {
        Self { from: self.to, to: self.from }
    }
}

/// The flows through one NAT or virtual address.
#[derive(Debug)]
pub(super) struct Flows {
    /// How long a flow lives after its last datagram.
    lifetime: Duration,
    /// The translation of each datagram by its ends. Each flow has one for its datagrams and one for their answers.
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

    /// Returns whether datagrams with these ends belong to a live flow.
    pub(super) fn has(&self, ends: Ends, now: Instant) -> bool {
        self.translations.get(&ends).is_some_and(|translation| translation.until >= now)
    }

    /// Translates a datagram of a live flow, which extends the life of the flow in both directions. Returns none if
    /// there is no such flow.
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

    /// Adds a flow whose datagrams are translated from `ends` to `result`, and returns the translation. Returns none if
    /// the table is full.
    ///
    /// If the answers could not be told from those of another flow, the source port changes, as in Linux.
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
    fn flow_lives_as_long_as_it_is_used() {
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
    fn second_flow_with_same_answers_gets_another_port() {
        let mut flows = Flows::new(secs(30));
        let outside = ends("10.0.0.2:4747", "10.0.0.1:4747");
        flows.add(ends("172.17.0.2:4747", "10.0.0.1:4747"), outside, START);
        let second = flows.add(ends("172.17.0.7:4747", "10.0.0.1:4747"), outside, START);
        assert_eq!(second, Some(ends("10.0.0.2:4748", "10.0.0.1:4747")));
    }

    #[test]
    fn full_table_drops_new_flows_until_old_ones_end() {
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
