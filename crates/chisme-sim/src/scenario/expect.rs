//! A scenario's expected results, expressed as upper limits on metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use chisme_proto::{Change, Event};
use serde::Deserialize;

use crate::conditions::span;

/// `CONVERGED` and `QUIET` are the names used in `known_misses` for the built-in checks that have
/// no `[expect]` key.
pub(crate) const CONVERGED: &str = "converged";
pub(crate) const QUIET: &str = "quiet";

pub(crate) const WITHOUT_LEADER: &str = "without_leader";

/// A kind of event that a scenario may allow during the quiet phase.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AllowedEvent {
    /// A member is suspected, whether or not its host answers.
    Suspicion,
    /// A suspicion is refuted.
    Recovery,
    /// A member's addresses change, but its record does not.
    AddressChange,
}

impl AllowedEvent {
    pub(crate) fn matches(self, event: &Event) -> bool {
        match (self, event) {
            (Self::Suspicion, Event::Suspect(_) | Event::Busy(_))
            | (Self::Recovery, Event::Recovered(_)) => true,
            (Self::AddressChange, Event::Updated(_, changes)) => {
                matches!(changes[..], [Change::Addresses])
            }
            _ => false,
        }
    }
}

/// Upper limits on the metrics of a run.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Expect {
    /// The total time without a working leader.
    #[serde(deserialize_with = "span")]
    pub without_leader: Option<Duration>,
    /// The fraction of answers that offered a dead or unreachable instance, or none.
    pub bad_answers: Option<f64>,
    /// The fraction of answers that offered no instance.
    pub empty_answers: Option<f64>,
    /// The time from the last start until all views are complete.
    #[serde(deserialize_with = "span")]
    pub formed_within: Option<Duration>,
    /// The time from the end of the last fault until all views are correct.
    #[serde(deserialize_with = "span")]
    pub converged_within: Option<Duration>,
    /// The time from a member's failure until an observer declares it down, over all observers.
    pub detection: Quantiles,
    /// The time from a member's failure until it is first suspected.
    pub first_suspicion: Quantiles,
    /// The time from a member's failure until the first observer declares it down.
    pub first_detection: Quantiles,
    /// The time from a member's failure until the last observer declares it down.
    pub last_detection: Quantiles,
    /// The number of down events about running, reachable members. If not set, the run fails at the
    /// first one.
    pub false_downs: Option<u64>,
    /// The number of all down events.
    pub downs: Option<u64>,
    /// How often a member came back up at an observer that had declared the same process down.
    pub revivals: Option<u64>,
    /// The number of observer/member pairs with more than one revival.
    pub flaps: Option<u64>,
    /// How often subscribers received `Missed`, excluding the first second after their own join.
    pub missed: Option<u64>,
    /// The number of suspicions of running, reachable members.
    pub false_suspicions: Option<u64>,
    /// Datagrams per node per second, on average over the run.
    pub datagrams_per_second: Option<f64>,
    /// Bytes of UDP payload per node per second, on average over the run.
    pub bytes_per_second: Option<f64>,
    /// Datagrams per node per second, on average during the faults.
    pub datagrams_in_faults: Option<f64>,
    /// Datagrams per node per second, on average in the second half of the quiet phase.
    pub datagrams_at_rest: Option<f64>,
    /// Bytes of UDP payload per node per second, on average in the same period.
    pub bytes_at_rest: Option<f64>,
    /// The most datagrams that a single node sends within one second.
    pub peak_per_second: Option<u64>,
}

/// Upper limits on a distribution.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Quantiles {
    /// The limit on the median.
    #[serde(deserialize_with = "span")]
    pub p50: Option<Duration>,
    /// The limit on the 99th percentile.
    #[serde(deserialize_with = "span")]
    pub p99: Option<Duration>,
    /// The limit on the maximum.
    #[serde(deserialize_with = "span")]
    pub max: Option<Duration>,
}

/// Expectations aggregated over all seeds at a grid point. Distributions pool the values of all
/// runs, times come from the slowest run, counts are summed, and rates are averaged.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Target {
    /// The grid points to which the target applies: those with these parameter values.
    #[serde(default)]
    pub at: BTreeMap<String, toml::Value>,
    /// The upper limits.
    pub expect: Expect,
    /// The keys of `expect` that are known to be missed. They are reported but do not fail the run.
    #[serde(default)]
    pub known_misses: Vec<String>,
}

/// An upper limit on a metric.
pub(crate) struct Limit {
    /// The key in `[expect]`.
    pub(crate) key: String,
    pub(crate) max: f64,
    /// `s` for seconds, otherwise empty.
    pub(crate) unit: &'static str,
}

impl Limit {
    pub(crate) fn time(key: &str, max: Duration) -> Self {
        Self { key: key.to_owned(), max: max.as_secs_f64(), unit: "s" }
    }

    pub(crate) fn count(key: &str, max: u64) -> Self {
        Self::rate(key, max as f64)
    }

    fn rate(key: &str, max: f64) -> Self {
        Self { key: key.to_owned(), max, unit: "" }
    }
}

impl Expect {
    /// Returns the limits that are set.
    pub(crate) fn limits(&self) -> Vec<Limit> {
        let mut limits = Vec::new();
        for (key, max) in [
            (WITHOUT_LEADER, self.without_leader),
            ("formed_within", self.formed_within),
            ("converged_within", self.converged_within),
            ("detection.p50", self.detection.p50),
            ("detection.p99", self.detection.p99),
            ("detection.max", self.detection.max),
            ("first_suspicion.p50", self.first_suspicion.p50),
            ("first_suspicion.p99", self.first_suspicion.p99),
            ("first_suspicion.max", self.first_suspicion.max),
            ("first_detection.p50", self.first_detection.p50),
            ("first_detection.p99", self.first_detection.p99),
            ("first_detection.max", self.first_detection.max),
            ("last_detection.p50", self.last_detection.p50),
            ("last_detection.p99", self.last_detection.p99),
            ("last_detection.max", self.last_detection.max),
        ] {
            limits.extend(max.map(|max| Limit::time(key, max)));
        }
        for (key, max) in [
            ("false_downs", self.false_downs),
            ("downs", self.downs),
            ("revivals", self.revivals),
            ("flaps", self.flaps),
            ("missed", self.missed),
            ("false_suspicions", self.false_suspicions),
        ] {
            limits.extend(max.map(|max| Limit::count(key, max)));
        }
        for (key, max) in [
            ("bad_answers", self.bad_answers),
            ("empty_answers", self.empty_answers),
            ("datagrams_per_second", self.datagrams_per_second),
            ("bytes_per_second", self.bytes_per_second),
            ("datagrams_in_faults", self.datagrams_in_faults),
            ("datagrams_at_rest", self.datagrams_at_rest),
            ("bytes_at_rest", self.bytes_at_rest),
        ] {
            limits.extend(max.map(|max| Limit::rate(key, max)));
        }
        limits.extend(self.peak_per_second.map(|max| Limit::count("peak_per_second", max)));
        limits
    }
}
