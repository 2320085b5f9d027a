//! Compares a scenario's targets with the aggregated results at each grid point.

use serde::Serialize;

use super::expect;
use super::outcome::{Expectation, Point, Verdict};
use super::sweep::Results;
use crate::scenario::{Scenario, Target, entry};

/// The targets of a scenario at one point of its grid.
#[derive(Clone, Debug, Serialize)]
pub struct Judged {
    /// The scenario.
    pub scenario: String,
    /// The values of the grid parameters.
    pub point: Point,
    /// The number of runs.
    pub runs: usize,
    /// The expectations with the measured values.
    pub expectations: Vec<Expectation>,
}

/// Compares the results of a sweep with the targets of its scenario. Points are skipped if fewer
/// seeds have run than the scenario lists.
pub fn judge_targets(scenario: &Scenario, results: &[Results]) -> Vec<Judged> {
    let mut judged = Vec::new();
    let enough = scenario.seeds.clone().count();
    for results in results {
        if results.runs.len() < enough {
            continue;
        }
        let summary = results.summary();
        let mut expectations = Vec::new();
        for target in &scenario.targets {
            if !applies(target, scenario, &results.point) {
                continue;
            }
            for mut line in expect::lines(&target.expect, &summary) {
                line.known_miss = target.known_misses.contains(&line.what);
                expectations.push(line);
            }
        }
        if !expectations.is_empty() {
            judged.push(Judged {
                scenario: scenario.name.clone(),
                point: results.point.clone(),
                runs: results.runs.len(),
                expectations,
            });
        }
    }
    judged
}

/// Returns whether `target` applies at `point`. Parameters missing from `point` fall back to their
/// values in the scenario file.
fn applies(target: &Target, scenario: &Scenario, point: &Point) -> bool {
    for (key, wanted) in &target.at {
        let value = point.get(key).or_else(|| entry(&scenario.table, key));
        if value != Some(wanted) {
            return false;
        }
    }
    true
}

impl Judged {
    /// Returns the missed targets as a verdict, or [`Verdict::Passed`]. Known misses do not count.
    pub fn verdict(&self) -> Verdict {
        let missed = self.expectations.iter().filter(|line| !line.met && !line.known_miss);
        let missed: Vec<String> = missed.map(expect::describe_miss).collect();
        if missed.is_empty() {
            return Verdict::Passed;
        }
        Verdict::Unexpected(format!("{}: {}", self.place(), missed.join("; ")))
    }

    /// Describes the point and the number of runs: `crash nodes.count=6, 50 runs`.
    pub fn place(&self) -> String {
        let mut place = self.scenario.clone();
        for (key, value) in &self.point {
            place += &format!(" {key}={value}");
        }
        format!("{place}, {} runs", self.runs)
    }
}
