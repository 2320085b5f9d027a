//! The result of one run: its verdict and its figures.
//!
//! These are plain data types, which `run` fills. The types of a history, which [`Live`](crate::Live) fills, are here too.

use std::collections::BTreeMap;

use serde::Serialize;

pub use crate::faults::FaultSpan;
pub use crate::observers::{
    Change, Detection, FaultDowns, Figures, Flight, ProcessChange, Receipt, Seen, Traffic,
};
pub use crate::scenario::DetectorMode;
pub use crate::world::ProcessState;

/// The values of grid parameters, by path.
pub type Point = BTreeMap<String, toml::Value>;

/// The result of one scenario run with one seed.
#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    /// The name of the scenario.
    pub scenario: String,
    /// The seed of the run.
    pub seed: u64,
    /// The values of the grid parameters.
    pub point: Point,
    /// The detector that ran.
    pub detector: DetectorMode,
    /// The verdict.
    pub verdict: Verdict,
    /// Each expectation of the scenario with the measured value.
    pub expectations: Vec<Expectation>,
    /// The measured figures.
    pub figures: Figures,
    /// How often each fault and each network setting had an effect. Each must have one.
    pub effect_counts: BTreeMap<String, u64>,
    /// A hash of the run. Equal for equal scenario and seed, on every platform and in every build.
    pub hash: u64,
    /// The number of simulated events: arrived datagrams, timers and lookups.
    pub events: u64,
    /// The virtual duration of the run, in seconds.
    pub virtual_seconds: f64,
}

impl Outcome {
    /// Returns whether the production node or the simulator has failed. Missed expectations of the
    /// baseline are not failures, because it only serves for comparison.
    pub const fn is_failure(&self) -> bool {
        match self.verdict {
            Verdict::Passed => false,
            Verdict::Unexpected(_) | Verdict::NotLive(_) | Verdict::Unsafe(_) => {
                matches!(self.detector, DetectorMode::Chisme)
            }
            Verdict::Crashed(_) | Verdict::Harness(_) => true,
        }
    }
}

/// The result of a run. The variants are sorted from best to worst; of several results the worst
/// counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "verdict", content = "cause", rename_all = "snake_case")]
pub enum Verdict {
    /// All checks passed.
    Passed,
    /// All invariants hold, but a figure exceeds its expectation.
    Unexpected(String),
    /// After the faults, the views did not become correct in time or did not stay correct.
    NotLive(String),
    /// An invariant was violated.
    Unsafe(String),
    /// The node panicked.
    Crashed(String),
    /// The scenario or the simulator is wrong, for example because a fault had no effect.
    Harness(String),
}

impl Verdict {
    /// Returns 0 for a run that has passed, and a higher number for a worse one.
    pub const fn severity(&self) -> u8 {
        match self {
            Self::Passed => 0,
            Self::Unexpected(_) => 1,
            Self::NotLive(_) => 2,
            Self::Unsafe(_) => 3,
            Self::Crashed(_) => 4,
            Self::Harness(_) => 5,
        }
    }

    /// Returns the worse of two verdicts, or `self` if they are equally bad.
    #[must_use]
    pub fn worse(self, other: Self) -> Self {
        if other.severity() > self.severity() { other } else { self }
    }

    /// Returns the cause in one line. Returns none if the run passed.
    pub fn cause(&self) -> Option<&str> {
        match self {
            Self::Passed => None,
            Self::Unexpected(cause)
            | Self::NotLive(cause)
            | Self::Unsafe(cause)
            | Self::Crashed(cause)
            | Self::Harness(cause) => Some(cause),
        }
    }
}

/// One line of `[expect]`.
#[derive(Clone, Debug, Serialize)]
pub struct Expectation {
    /// The key, for example `detection.p99`.
    pub what: String,
    /// The upper limit.
    pub wanted: f64,
    /// The measured value. None if there was nothing to measure.
    pub got: Option<f64>,
    /// `s` for seconds, otherwise empty.
    pub unit: &'static str,
    /// Whether the value is within the limit.
    pub met: bool,
    /// Whether the scenario lists it in `known_misses`.
    pub known_miss: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worse_verdict_counts() {
        let why = || "why".to_owned();
        let rising = [
            Verdict::Passed,
            Verdict::Unexpected(why()),
            Verdict::NotLive(why()),
            Verdict::Unsafe(why()),
            Verdict::Crashed(why()),
            Verdict::Harness(why()),
        ];
        for (place, verdict) in rising.iter().enumerate() {
            for better in &rising[..place] {
                assert_eq!(verdict.clone().worse(better.clone()), *verdict);
                assert_eq!(better.clone().worse(verdict.clone()), *verdict);
            }
        }
    }
}
