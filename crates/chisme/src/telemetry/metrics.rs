//! Reports node metrics through the `metrics` facade, whenever their values change.
//!
//! No label contains a member name, so cardinality does not grow with the cluster. No label names
//! the node either, so use this feature with one node per process.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use chisme_proto::{Counters, DownReason, Kind, NodeState, Subject};
use metrics::{
    Counter, Histogram, counter, describe_counter, describe_gauge, describe_histogram, gauge,
    histogram,
};

use crate::{Event, Job, Member, MemberState, Snapshot};

/// Cached handles for the per-datagram metrics. Looking up a series by name would cost more than
/// processing the datagram.
#[derive(Debug)]
pub(crate) struct Metrics {
    pub(crate) sent: Traffic,
    pub(crate) received: Traffic,
    pub(crate) round_trip: Histogram,
    /// Each rejection counter and its last reported value, in the same order as
    /// [`Counters::rejections`].
    rejections: Vec<(Counter, u64)>,
    /// The jobs whose gauges have a value.
    jobs: BTreeSet<String>,
}

impl Default for Metrics {
    fn default() -> Self {
        describe();
        let mut rejections = Vec::new();
        for (reason, _) in Counters::default().rejections() {
            let series = counter!("chisme_rejected_datagrams_total", "reason" => reason.as_str());
            series.absolute(0);
            rejections.push((series, 0));
        }
        Self {
            sent: Traffic { direction: "sent", by_kind: BTreeMap::new() },
            received: Traffic { direction: "received", by_kind: BTreeMap::new() },
            round_trip: histogram!("chisme_round_trip_seconds"),
            rejections,
            jobs: BTreeSet::new(),
        }
    }
}

impl Metrics {
    pub(crate) fn report_rejections(&mut self, counters: &Counters) {
        for ((_, count), (series, reported)) in counters.rejections().zip(&mut self.rejections) {
            if count > *reported {
                series.increment(count - *reported);
                *reported = count;
            }
        }
    }

    /// Updates the gauges of the jobs for which this node is a candidate.
    pub(crate) fn report_jobs(&mut self, snapshot: &Snapshot, now: SystemTime) {
        let candidacies = snapshot.local().record.candidacies();
        if candidacies.is_empty() && self.jobs.is_empty() {
            return;
        }
        let reported = std::mem::take(&mut self.jobs);
        for job in Job::all(snapshot, now) {
            let Some(own) = candidacies.get(&Subject::Job(job.name.clone())) else { continue };
            let spare_votes = job.voters as f64 - job.majority as f64;
            set_job_gauges(&job.name, f64::from(own.term.is_some()), spare_votes);
            self.jobs.insert(job.name);
        }
        // The facade cannot remove a series.
        for ended in reported.difference(&self.jobs) {
            set_job_gauges(ended, f64::NAN, f64::NAN);
        }
    }
}

/// A node that has stopped no longer leads.
impl Drop for Metrics {
    fn drop(&mut self) {
        for job in &self.jobs {
            set_job_gauges(job, f64::NAN, f64::NAN);
        }
    }
}

fn set_job_gauges(job: &str, leading: f64, spare_votes: f64) {
    // Prometheus reserves the label `job` for the scrape target.
    let labels = [("election", job.to_owned())];
    gauge!("chisme_job_leading", &labels).set(leading);
    gauge!("chisme_job_spare_votes", &labels).set(spare_votes);
}

/// Traffic counters for one direction, by datagram kind. A rejected datagram is counted as the kind
/// that its header claims.
#[derive(Debug)]
pub(crate) struct Traffic {
    direction: &'static str,
    by_kind: BTreeMap<Option<Kind>, Amount>,
}

#[derive(Debug)]
struct Amount {
    datagrams: Counter,
    bytes: Counter,
}

impl Traffic {
    pub(crate) fn count(&mut self, datagram: &[u8]) {
        let kind = datagram.get(1).and_then(|&kind| Kind::decode(kind));
        let amount = self.by_kind.entry(kind).or_insert_with(|| {
            let kind = kind.map_or("unknown", Kind::as_str);
            let labels = [("direction", self.direction), ("kind", kind)];
            Amount {
                datagrams: counter!("chisme_datagrams_total", &labels),
                bytes: counter!("chisme_bytes_total", &labels),
            }
        });
        amount.datagrams.increment(1);
        amount.bytes.increment(datagram.len() as u64);
    }
}

fn describe() {
    describe_gauge!("chisme_members", "Members by state, this node included");
    describe_gauge!("chisme_lossy_members", "Members that lose many of this node's packets");
    describe_gauge!("chisme_cut_off", "1 if members are missing and no peer responds");
    describe_gauge!("chisme_seed_contacts", "Addresses resolved from the seeds");
    describe_gauge!("chisme_job_leading", "1 if this node leads the job");
    describe_gauge!("chisme_job_spare_votes", "Voters that the job can lose and keep a majority");
    describe_counter!("chisme_member_events_total", "Member state changes");
    describe_counter!("chisme_datagrams_total", "Datagrams by direction and kind");
    describe_counter!("chisme_bytes_total", "Datagram bytes by direction and kind");
    describe_counter!("chisme_rejected_datagrams_total", "Datagrams dropped, by reason");
    describe_histogram!("chisme_round_trip_seconds", "Round-trip time to members");
    // Initialise the counters to 0, or Prometheus would miss their first increment.
    for name in EVENTS {
        counter!("chisme_member_events_total", "event" => name).absolute(0);
    }
    for &reason in DownReason::ALL {
        for detected_by in ["self", "peer"] {
            downs(reason, detected_by).absolute(0);
        }
    }
}

/// The values of the `event` label, except for `down`, which has additional labels.
const EVENTS: [&str; 9] = [
    "up",
    "suspect",
    "busy",
    "recovered",
    "left",
    "unreachable",
    "reachable",
    "lossy",
    "loss_ended",
];

/// Returns the counter for `Down` events with the given `reason` and `detected_by` labels.
fn downs(reason: DownReason, detected_by: &'static str) -> Counter {
    let labels = [("event", "down"), ("reason", reason.as_str()), ("detected_by", detected_by)];
    counter!("chisme_member_events_total", &labels)
}

pub(crate) fn view(snapshot: &Snapshot, node_state: NodeState) {
    for &state in MemberState::ALL.iter() {
        let members = snapshot.members().iter().chain(snapshot.departed());
        let count = members.filter(|member| member.state == state).count();
        gauge!("chisme_members", "state" => state.as_str()).set(count as f64);
    }
    let lossy = snapshot.others().filter(|member| member.loss_percent.is_some());
    gauge!("chisme_lossy_members").set(lossy.count() as f64);
    gauge!("chisme_cut_off").set(f64::from(u8::from(node_state == NodeState::CutOff)));
}

pub(crate) fn seed_contacts(count: usize) {
    gauge!("chisme_seed_contacts").set(count as f64);
}

/// Counts a change in a member's state or reachability. Ignores other events.
pub(crate) fn event(event: &Event) {
    let name = match event {
        Event::Up(_) => "up",
        Event::Suspect(_) => "suspect",
        Event::Busy(_) => "busy",
        Event::Unreachable(_) => "unreachable",
        Event::Reachable(_) => "reachable",
        Event::Lossy(_) => "lossy",
        Event::LossEnded(_) => "loss_ended",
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
