//! The experiment that the page requests: a cluster, its faults, and the detectors to compare.

use std::time::Duration;

use chisme_sim::Point;
use chisme_sim::scenario::ScenarioError;
use serde::{Deserialize, Serialize};
use toml::Table;

use crate::history::MAX_NODES;

/// The maximum number of faults that the page adds.
pub(crate) const MAX_FAULTS: usize = 500;

/// The time between two values of the counters.
pub(crate) const COUNTER_INTERVAL: Duration = Duration::from_secs(1);

/// A detector that can be compared with others.
pub(crate) struct Detector {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// The settings that this detector adds to a scenario: the path of each key, and its value.
    pub(crate) settings: &'static [(&'static str, &'static str)],
}

impl Detector {
    pub(crate) fn find(name: &str) -> Result<&'static Self, RequestError> {
        let found = DETECTORS.iter().find(|one| one.name == name);
        found.ok_or_else(|| RequestError::UnknownDetector(name.to_owned()))
    }
}

/// All detectors. An experiment always has the first one.
pub(crate) static DETECTORS: [Detector; 5] = [
    Detector { name: "chisme", title: "chisme", settings: &[] },
    Detector { name: "fast", title: "preset fast", settings: &[("config.preset", "fast")] },
    Detector { name: "local", title: "preset local", settings: &[("config.preset", "local")] },
    Detector { name: "wan", title: "preset wan", settings: &[("config.preset", "wan")] },
    Detector { name: "foca", title: "foca alone", settings: &[("detector", "baseline")] },
];

/// A cluster, and what happens to it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Experiment {
    /// The name of the scenario that it begins with.
    pub(crate) scenario: String,
    /// The settings of the scenario that differ from its file.
    #[serde(default)]
    pub(crate) set: Point,
    pub(crate) nodes: usize,
    pub(crate) seed: u64,
    /// The names of the detectors, which all get the same faults.
    pub(crate) detectors: Vec<String>,
    /// The faults that the user has added, as tables of a scenario file.
    pub(crate) faults: Vec<Table>,
}

/// Why a request of the page is refused. The page shows the message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("not found: {0}")]
    UnknownPath(String),
    #[error(transparent)]
    Malformed(#[from] serde_json::Error),
    #[error("the playground ends after one hour")]
    TooLong,
    #[error("the requested part ends before it starts")]
    EndBeforeStart,
    #[error("a cluster has 3 to {MAX_NODES} nodes")]
    NodeCount,
    #[error("at most {MAX_FAULTS} faults are allowed")]
    TooManyFaults,
    #[error("no detector is selected")]
    NoDetector,
    #[error("too many detectors are selected")]
    TooManyDetectors,
    #[error("unknown detector {0:?}")]
    UnknownDetector(String),
    #[error("unknown scenario {0:?}: start `chisme-sim play` with its file")]
    UnknownScenario(String),
    #[error("random scenarios cannot be played")]
    RandomScenario,
    #[error(transparent)]
    Scenario(#[from] ScenarioError),
}

impl RequestError {
    /// Returns the HTTP status code.
    pub(crate) const fn status(&self) -> u16 {
        match self {
            Self::UnknownPath(_) => 404,
            Self::Malformed(_) => 400,
            _ => 422,
        }
    }
}
