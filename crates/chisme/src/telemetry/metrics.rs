//! Reports node metrics through the `metrics` facade, once a second.
//!
//! No label contains a member name, so cardinality does not grow with the cluster. The values come
//! from the node that reported last, so use this feature with one node per process.

use std::collections::BTreeMap;
use std::time::Duration;

use chisme_proto::{Counters, DownReason, Kind};
use metrics::{
    Counter, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use tokio::time::Instant;

use crate::{Event, Health, Member, Snapshot};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    last: Option<Instant>,
    pub(crate) sent: Traffic,
    pub(crate) received: Traffic,
}

/// The datagrams of one direction. Those that the node rejects are counted under the kind that they claim.
#[derive(Debug, Default)]
pub(crate) struct Traffic(BTreeMap<&'static str, Amount>);

#[derive(Clone, Copy, Debug, Default)]
struct Amount {
    datagrams: u64,
    bytes: u64,
}

impl Traffic {
    pub(crate) fn count(&mut self, datagram: &[u8]) {
        let kind = datagram.get(1).and_then(|&kind| Kind::from_u8(kind));
        let amount = self.0.entry(kind.map_or("unknown", Kind::as_str)).or_default();
        amount.datagrams += 1;
        amount.bytes += datagram.len() as u64;
    }

    fn report(&self, direction: &'static str) {
        for (&kind, amount) in &self.0 {
            let labels = [("direction", direction), ("kind", kind)];
            counter!("chisme_datagrams_total", &labels).absolute(amount.datagrams);
            counter!("chisme_bytes_total", &labels).absolute(amount.bytes);
        }
    }
}

impl Metrics {
    /// Returns whether it is time for the next report.
    pub(crate) fn is_due(&mut self) -> bool {
        if self.last.is_none() {
            describe();
        }
        let is_due = self.last.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL);
        if is_due {
            self.last = Some(Instant::now());
        }
        is_due
    }
}

fn describe() {
    describe_gauge!("chisme_members", "Members by state, this node included");
    describe_gauge!("chisme_cut_off", "1 if members are missing and no peer responds");
    describe_gauge!("chisme_seed_contacts", "Addresses resolved from the seeds");
    describe_counter!("chisme_member_events_total", "Member state changes");
    describe_counter!("chisme_datagrams_total", "Datagrams by direction and kind");
    describe_counter!("chisme_bytes_total", "Datagram bytes by direction and kind");
    describe_counter!("chisme_rejected_datagrams_total", "Datagrams dropped, by reason");
    describe_histogram!("chisme_round_trip_seconds", "Round-trip time to members");
    // Prometheus sees no increase in a counter that begins with 1.
    for name in EVENTS {
        counter!("chisme_member_events_total", "event" => name).absolute(0);
    }
    for &reason in DownReason::ALL {
        for detected_by in ["self", "peer"] {
            downs(reason, detected_by).absolute(0);
        }
    }
}

/// The values of the label `event`, except `down`, whose series have more labels.
const EVENTS: [&str; 7] =
    ["up", "suspect", "busy", "recovered", "left", "unreachable", "reachable"];

/// Returns the counter of the Downs that have this cause.
fn downs(reason: DownReason, detected_by: &'static str) -> Counter {
    let labels = [("event", "down"), ("reason", reason.as_str()), ("detected_by", detected_by)];
    counter!("chisme_member_events_total", &labels)
}

pub(crate) fn report(
    metrics: &Metrics,
    snapshot: &Snapshot,
    health: Health,
    counters: &Counters,
    seeds: usize,
) {
    let left = snapshot.departed().len() - health.down;
    for (state, members) in [
        ("alive", health.alive),
        ("suspect", health.suspected),
        ("down", health.down),
        ("left", left),
    ] {
        gauge!("chisme_members", "state" => state).set(members as f64);
    }
    gauge!("chisme_cut_off").set(f64::from(u8::from(health.state == crate::NodeState::CutOff)));
    gauge!("chisme_seed_contacts").set(seeds as f64);
    metrics.sent.report("sent");
    metrics.received.report("received");
    for (reason, count) in counters.rejections() {
        counter!("chisme_rejected_datagrams_total", "reason" => reason.as_str()).absolute(count);
    }
}

pub(crate) fn round_trip(rtt: Duration) {
    histogram!("chisme_round_trip_seconds").record(rtt);
}

/// Counts joins, leaves, and suspicions with their outcomes.
pub(crate) fn event(event: &Event) {
    let name = match event {
        Event::Up(_) => "up",
        Event::Suspect(_) => "suspect",
        Event::Busy(_) => "busy",
        Event::Unreachable(_) => "unreachable",
        Event::Reachable(_) => "reachable",
        Event::Recovered(_) => "recovered",
        Event::Down(Member { down_cause: Some(cause), .. }) => {
            let detected_by = if cause.reported_by.is_some() { "peer" } else { "self" };
            return downs(cause.reason, detected_by).increment(1);
        }
        Event::Down(_) => "down",
        Event::Left(_) => "left",
        _ => return,
    };
    counter!("chisme_member_events_total", "event" => name).increment(1);
}
