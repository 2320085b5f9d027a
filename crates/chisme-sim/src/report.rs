//! Summarizes run results per grid point and renders them as JSON.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::lab::outcome::{DetectorMode, Outcome, Verdict};
use crate::lab::{Judged, Summary};

/// The version of the JSON document. Increased when a field is removed or changes its meaning.
const VERSION: u32 = 2;

/// The results of all seeds at one point of a scenario's grid.
#[derive(Clone, Debug, Serialize)]
pub struct PointResults<'a> {
    /// The name of the scenario.
    pub scenario: &'a str,
    /// The grid parameters except the detector.
    pub point: BTreeMap<&'a str, &'a toml::Value>,
    /// The results of the production node. `None` if there were no such runs.
    pub chisme: Option<Summary>,
    /// The results of an unmodified foca on the same network. `None` if there were no such runs.
    pub baseline: Option<Summary>,
}

impl PointResults<'_> {
    /// Returns the production node's results, or those of the baseline if only it ran.
    pub fn first(&self) -> &Summary {
        let one = self.chisme.as_ref().or(self.baseline.as_ref());
        one.expect("a point has at least one run")
    }

    /// Returns the baseline's results if both detectors ran.
    pub fn second(&self) -> Option<&Summary> {
        if self.chisme.is_some() { self.baseline.as_ref() } else { None }
    }
}

/// The runs at one grid point, grouped by detector.
#[derive(Default)]
struct Runs<'a> {
    chisme: Vec<&'a Outcome>,
    baseline: Vec<&'a Outcome>,
}

/// Summarizes `outcomes` by scenario and grid point, in order of first appearance.
pub fn by_point(outcomes: &[Outcome]) -> Vec<PointResults<'_>> {
    let mut results: Vec<PointResults<'_>> = Vec::new();
    let mut runs: Vec<Runs<'_>> = Vec::new();
    // Maps each scenario and grid point to its index in `results` and `runs`.
    let mut places = BTreeMap::new();
    for run in outcomes {
        let mut point = BTreeMap::new();
        for (key, value) in &run.point {
            if key != "detector" {
                point.insert(key.as_str(), value);
            }
        }
        let place = *places.entry((&run.scenario, format!("{point:?}"))).or_insert(results.len());
        if place == results.len() {
            let scenario = run.scenario.as_str();
            results.push(PointResults { scenario, point, chisme: None, baseline: None });
            runs.push(Runs::default());
        }
        match run.detector {
            DetectorMode::Chisme => runs[place].chisme.push(run),
            DetectorMode::Baseline => runs[place].baseline.push(run),
        }
    }
    for (result, runs) in results.iter_mut().zip(runs) {
        if !runs.chisme.is_empty() {
            result.chisme = Some(Summary::of(&runs.chisme));
        }
        if !runs.baseline.is_empty() {
            result.baseline = Some(Summary::of(&runs.baseline));
        }
    }
    results
}

/// Returns the results of these runs as a JSON document. Times are in seconds.
///
/// - `version`: 2. All fields below are guaranteed for version 2; new ones may be added.
/// - `verdict`: the worst verdict of all failed runs and missed targets: `passed`, `unexpected`,
///   `not_live`, `unsafe`, `crashed`, `harness`. `failed`: the number of failed runs.
/// - `points`: for each grid point: `scenario`, `point` (parameter → value) without the detector,
///   and the summaries `chisme` and `baseline` of all seeds, with the fields of [`Summary`]. One of
///   them is null if only the other detector ran.
/// - `targets`: for each grid point with targets for all seeds together: `scenario`, `point`,
///   `runs`, and `expectations` as below.
/// - `runs`: for each run `scenario`, `seed`, `point`, `detector`, `verdict` with its `cause`
///   (absent if it passed), `failed`; `expectations` (`what`, `wanted`, `got`, `unit`, `met`,
///   `known_miss`); the fields of [`Figures`](crate::lab::outcome::Figures), with lists of
///   latencies as `count`, `p50`, `p99`, `max`; `marks` (required event → number of occurrences),
///   `hash` (hexadecimal), `events`, `virtual_seconds`.
pub fn json(outcomes: &[Outcome], targets: &[Judged]) -> Value {
    let mut verdict = Verdict::Passed;
    let mut failed = 0;
    for run in outcomes {
        if run.is_failure() {
            failed += 1;
            verdict = verdict.worse(run.verdict.clone());
        }
    }
    for target in targets {
        verdict = verdict.worse(target.verdict());
    }
    json!({
        "version": VERSION,
        "verdict": json!(verdict)["verdict"],
        "failed": failed,
        "points": by_point(outcomes),
        "targets": targets,
        "runs": outcomes.iter().map(of_run).collect::<Vec<_>>(),
    })
}

/// Serializes a run's metrics, verdict and expectations as one flat JSON object.
fn of_run(run: &Outcome) -> Map<String, Value> {
    let about = json!({
        "scenario": run.scenario,
        "seed": run.seed,
        "point": run.point,
        "detector": run.detector,
        "expectations": run.expectations,
        "sent": run.figures.sent,
        "marks": run.effect_counts,
        "hash": format!("{:016x}", run.hash),
        "failed": run.is_failure(),
    });
    let mut all = Map::new();
    for part in [json!(Summary::of(&[run])), json!(run.verdict), about] {
        if let Value::Object(part) = part {
            all.extend(part);
        }
    }
    all.remove("runs");
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::Sweep;
    use crate::scenario::Scenario;

    /// Runs every combination of two cluster sizes, two detectors and two seeds.
    fn sweep() -> Vec<Outcome> {
        let text = "why = ''\nexpected = ''\nsource = ''\nquiet = '0s'\nnodes = { count = 3 }\n\
                    grid = { 'nodes.count' = [3, 4], detector = ['chisme', 'baseline'] }";
        let scenario = Scenario::parse("sizes", text).expect("valid");
        let results = Sweep::new(1..=2).run(&scenario, |_| ());
        results.into_iter().flat_map(|results| results.runs).collect()
    }

    #[test]
    fn both_detectors_share_a_point() {
        let outcomes = sweep();
        let points = by_point(&outcomes);
        assert_eq!(points.len(), 2);
        for point in &points {
            assert_eq!(point.point.keys().collect::<Vec<_>>(), [&"nodes.count"]);
            assert_eq!((point.first().runs, point.second().map(|other| other.runs)), (2, Some(2)));
        }
        let alone: Vec<Outcome> =
            outcomes.into_iter().filter(|run| run.detector == DetectorMode::Baseline).collect();
        let points = by_point(&alone);
        assert!(points.len() == 2 && points[0].first().runs == 2 && points[0].second().is_none());
    }

    #[test]
    fn document_has_verdict_points_and_runs() {
        let mut outcomes = sweep();
        let is_chisme = |run: &&mut Outcome| run.detector == DetectorMode::Chisme;
        let failed = outcomes.iter_mut().find(is_chisme).expect("there are some");
        failed.verdict = Verdict::NotLive("n3 is not up".to_owned());
        let document = json(&outcomes, &[]);
        assert_eq!(document["version"], VERSION);
        assert_eq!((&document["verdict"], &document["failed"]), (&json!("not_live"), &json!(1)));
        assert_eq!(document["points"][1]["baseline"]["runs"], 2);
        let runs = document["runs"].as_array().expect("a list");
        assert_eq!(runs.len(), outcomes.len());
        assert!(runs.iter().any(|run| run["cause"] == "n3 is not up"));
        assert_eq!(runs[0]["detection"]["count"], 0);
    }
}
