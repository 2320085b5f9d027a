//! Counts the datagrams and bytes that nodes send.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::world::{Observer, Sent, World};

/// An amount of traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Traffic {
    /// The number of datagrams.
    pub datagrams: u64,
    /// The total size of their payloads.
    pub bytes: u64,
}

/// Counts the traffic sent by all nodes.
#[derive(Debug, Default)]
pub(crate) struct TrafficMeter {
    /// Traffic per datagram kind.
    pub(crate) sent: BTreeMap<&'static str, Traffic>,
}

impl TrafficMeter {
    /// Returns the traffic summed over all kinds.
    pub(crate) fn total(&self) -> Traffic {
        let mut total = Traffic::default();
        for traffic in self.sent.values() {
            total.datagrams += traffic.datagrams;
            total.bytes += traffic.bytes;
        }
        total
    }
}

impl Observer for TrafficMeter {
    fn sent(&mut self, _: &World, sent: &Sent<'_>) {
        let traffic = self.sent.entry(sent.kind()).or_default();
        traffic.datagrams += 1;
        traffic.bytes += sent.bytes.len() as u64;
    }
}
