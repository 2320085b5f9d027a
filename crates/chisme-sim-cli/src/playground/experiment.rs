//! An experiment, as the page describes it: a cluster, its faults, and the detectors to compare.

use std::time::Duration;

use anyhow::Context;
use chisme_sim::Point;
use serde::{Deserialize, Serialize};
use toml::Table;

/// The time between two values of the counters.
pub(super) const COUNTER_INTERVAL: Duration = Duration::from_secs(1);

/// A detector that can be compared with others.
pub(super) struct Detector {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    /// The settings that this detector adds to a scenario: the path of each key, and its value.
    pub(super) settings: &'static [(&'static str, &'static str)],
}

impl Detector {
    pub(super) fn find(name: &str) -> anyhow::Result<&'static Self> {
        DETECTORS.iter().find(|one| one.name == name).context("there is no such detector")
    }
}

/// All detectors. An experiment always has the first one.
pub(super) static DETECTORS: [Detector; 5] = [
    Detector { name: "chisme", title: "chisme", settings: &[] },
    Detector { name: "fast", title: "preset fast", settings: &[("config.preset", "fast")] },
    Detector { name: "local", title: "preset local", settings: &[("config.preset", "local")] },
    Detector { name: "wan", title: "preset wan", settings: &[("config.preset", "wan")] },
    Detector { name: "foca", title: "foca alone", settings: &[("detector", "baseline")] },
];

/// A cluster, and what happens to it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Experiment {
    /// The name of the scenario that it begins with.
    pub(super) scenario: String,
    /// The settings of the scenario that differ from its file.
    #[serde(default)]
    pub(super) set: Point,
    pub(super) nodes: usize,
    pub(super) seed: u64,
    /// The names of the detectors, which all get the same faults.
    pub(super) detectors: Vec<String>,
    /// The faults that the user has added, as tables of a scenario file.
    pub(super) faults: Vec<Table>,
}
