//! Simulates the experiments that the page requests.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chisme_sim::scenario::{Scenario, ScenarioError};
use chisme_sim::sentences::value_of_setting;
use chisme_sim::{Live, Point};
use serde::Deserialize;
use toml::{Table, Value};

use crate::experiment::{DETECTORS, Detector, Experiment, MAX_FAULTS, RequestError};
use crate::history::{
    COUNTER_INTERVAL, History, MAX_NODES, Network, Part, Settings, ShownNodes, faults_of, micros,
    run_all,
};
use crate::page::{self, Replay};
use crate::scenario_text;
use crate::summary::{Judgement, Run, Summary, describe_cluster};

/// The maximum length of an experiment, in virtual time.
pub(crate) const MAX_DURATION: Duration = Duration::from_hours(1);

/// The maximum number of paused simulations to cache. An evicted simulation is replayed from the
/// start when needed.
const MAX_PAUSED: usize = 4;

/// The keys that describe a scenario in words.
const DESCRIPTIONS: [&str; 4] = ["why", "expected", "source", "paper"];

/// A request for part of an experiment's history. Times are in microseconds.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Request {
    experiment: Experiment,
    /// The end of the history that the page already has, or -1 if it has none.
    from: i64,
    to: u64,
}

/// Runs and caches the simulations for all open pages.
pub(crate) struct Simulations {
    /// The available base scenarios, by name.
    scenarios: BTreeMap<String, Scenario>,
    /// The paused simulations, least recently used first. The lock is held while simulating, which
    /// serializes requests.
    paused: Mutex<Vec<Simulation>>,
}

/// An experiment that has been simulated up to time `at`.
struct Simulation {
    experiment: Experiment,
    /// The scenario of the first detector.
    scenario: Scenario,
    at: i64,
    runs: Vec<Live>,
}

/// Applies the `set` overrides to a scenario and selects the first point of its parameter grid.
pub(crate) fn with_overrides(scenario: &Scenario, set: &Point) -> Result<Scenario, ScenarioError> {
    let scenario = scenario.with(set)?;
    scenario.at(&scenario.points().remove(0))
}

impl Simulations {
    pub(crate) const fn new(scenarios: BTreeMap<String, Scenario>) -> Self {
        Self { scenarios, paused: Mutex::new(Vec::new()) }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Simulation>> {
        self.paused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Simulates the requested time range. If a simulation is paused at `from`, it is resumed.
    /// Otherwise the experiment is replayed from the start, which gives the same result because
    /// simulations are deterministic.
    pub(crate) fn history(&self, request: Request) -> Result<History, RequestError> {
        let Request { experiment, from, to } = request;
        let to = Duration::from_micros(to);
        if to > MAX_DURATION {
            return Err(RequestError::TooLong);
        }
        if from > micros(to) {
            return Err(RequestError::EndBeforeStart);
        }
        let mut paused = self.lock();
        let index = paused.iter().position(|one| one.at == from && one.experiment == experiment);
        let mut simulation = match index {
            Some(index) => paused.remove(index),
            None => self.start(experiment, from)?,
        };
        let history = simulation.advance_to(to);
        paused.push(simulation);
        let surplus = paused.len().saturating_sub(MAX_PAUSED);
        paused.drain(..surplus);
        Ok(history)
    }

    /// Starts an experiment and fast-forwards it to `from`. A negative `from` leaves it at the
    /// start.
    fn start(&self, experiment: Experiment, from: i64) -> Result<Simulation, RequestError> {
        let mut first = None;
        let mut runs = Vec::new();
        for detector in &experiment.detectors {
            let scenario = self.scenario(&experiment, detector)?;
            runs.push(Live::new(&scenario, experiment.seed)?);
            first.get_or_insert(scenario);
        }
        let scenario = first.ok_or(RequestError::NoDetector)?;
        let mut simulation = Simulation { experiment, scenario, at: -1, runs };
        if let Ok(from) = u64::try_from(from) {
            simulation.advance_to(Duration::from_micros(from));
        }
        Ok(simulation)
    }

    /// Builds the scenario that runs `experiment` with the given detector.
    fn scenario(&self, experiment: &Experiment, detector: &str) -> Result<Scenario, RequestError> {
        if !(3..=MAX_NODES).contains(&experiment.nodes) {
            return Err(RequestError::NodeCount);
        }
        if experiment.faults.len() > MAX_FAULTS {
            return Err(RequestError::TooManyFaults);
        }
        if experiment.detectors.len() > DETECTORS.len() {
            return Err(RequestError::TooManyDetectors);
        }
        let Some(base) = self.scenarios.get(&experiment.scenario) else {
            return Err(RequestError::UnknownScenario(experiment.scenario.clone()));
        };
        let base = with_overrides(base, &experiment.set)?;
        if base.swarm.is_some() {
            return Err(RequestError::RandomScenario);
        }
        let mut faults = faults(&base);
        faults.extend(experiment.faults.iter().cloned().map(Value::Table));
        // Clear the scenario's expectations, which only hold for its original nodes and faults.
        let mut point = BTreeMap::from([
            ("nodes.count".to_owned(), Value::Integer(experiment.nodes as i64)),
            ("fault".to_owned(), Value::Array(faults)),
            ("all_faults_happen".to_owned(), Value::Boolean(false)),
            ("expect".to_owned(), Value::Table(Table::new())),
            ("target".to_owned(), Value::Array(Vec::new())),
            ("known_misses".to_owned(), Value::Array(Vec::new())),
        ]);
        point.extend(Detector::find(detector)?.settings(&base));
        Ok(base.with(&point)?)
    }

    /// Exports an experiment as a scenario file that reproduces it.
    pub(crate) fn save(&self, experiment: &Experiment) -> Result<String, RequestError> {
        let detector = experiment.detectors.first().ok_or(RequestError::NoDetector)?;
        let seeds = Point::from([("seeds".to_owned(), experiment.seed.to_string().into())]);
        let scenario = self.scenario(experiment, detector)?.with(&seeds)?;
        let mut again = "# chisme-sim run playground.toml --report report.html\n".to_owned();
        for other in experiment.detectors.iter().skip(1) {
            let other = Detector::find(other)?;
            again += &format!("# {}: chisme-sim run playground.toml", other.title);
            for (key, value) in other.settings(&scenario) {
                again += &format!(" --set {key}={}", value_of_setting(&value));
            }
            again += "\n";
        }
        let mut table: Table = scenario.to_toml().parse().expect("a scenario is valid TOML");
        // The descriptions are about the scenario from which the session has started.
        table.retain(|key, value| !is_empty(value) && !DESCRIPTIONS.contains(&key));
        Ok(again + &scenario_text::write(table))
    }

    /// Renders a self-contained HTML report of an experiment, up to `request.to`.
    pub(crate) fn report(&self, request: Request) -> Result<String, RequestError> {
        let details = self.save(&request.experiment)?;
        let length = Duration::from_micros(request.to);
        let mut experiment = request.experiment.clone();
        let history = self.history(request)?;
        let mut runs = Vec::new();
        for part in &history.runs {
            let mut setting = String::new();
            if history.runs.len() > 1 {
                setting += Detector::find(&part.detector)?.title;
            }
            let judgement = part.ended.as_ref().map(|cause| format!("Failed: {cause}."));
            let judgement = judgement.map(Judgement::Failed);
            runs.push(Run {
                setting,
                part,
                faults: &history.faults,
                length,
                figures: None,
                judgement,
            });
        }
        let first = &history.runs[0];
        let context = describe_cluster(&self.scenario(&experiment, &first.detector)?);
        let name = experiment.scenario.clone();
        let title = if name.is_empty() { "playground" } else { &name };
        let summary = Summary {
            title,
            lead: "",
            context,
            overview: maud::Html::default(),
            runs,
            footnote: String::new(),
            details,
        };
        // Drop the faults here because the report reads them from the history.
        experiment.faults.clear();
        let replay = Replay {
            caption: format!("seed {}", experiment.seed),
            names: (0..experiment.nodes).map(|node| format!("n{node}")).collect(),
            experiment,
            length,
            history: &history,
            has_failed: first.ended.is_some(),
        };
        Ok(page::report(&summary, &replay))
    }
}

/// Returns whether `value` is an empty array or table, which a scenario file can omit.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Array(list) => list.is_empty(),
        Value::Table(table) => table.is_empty(),
        _ => false,
    }
}

/// Returns a scenario's `[[fault]]` tables.
fn faults(scenario: &Scenario) -> Vec<Value> {
    let table: Table = scenario.to_toml().parse().expect("a scenario is valid TOML");
    table.get("fault").and_then(Value::as_array).cloned().unwrap_or_default()
}

impl Simulation {
    /// Advances every detector's run to `to` and returns the new part of the history.
    fn advance_to(&mut self, to: Duration) -> History {
        self.at = micros(to);
        let shown = &ShownNodes((0..self.experiment.nodes).collect());
        let mut jobs = Vec::new();
        for (run, detector) in self.runs.iter_mut().zip(&self.experiment.detectors) {
            jobs.push(move || Part::of(detector, run, to, COUNTER_INTERVAL, shown));
        }
        let parts = run_all(jobs);
        let faults = faults_of(&self.runs[0], shown);
        History {
            network: Network::of(&self.scenario),
            settings: Settings::of(&self.scenario),
            zones: shown.zones(&self.scenario.nodes.zones),
            faults,
            runs: parts,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUIET: &str = "why = ''\nexpected = ''\nsource = ''\nnodes = { count = 6 }";

    fn simulations() -> Simulations {
        let scenario = Scenario::parse("quiet", QUIET).expect("valid");
        Simulations::new(BTreeMap::from([("quiet".to_owned(), scenario)]))
    }

    fn experiment(faults: &str) -> Experiment {
        let mut table: Table = faults.parse().expect("TOML");
        let faults = table.remove("fault").map(|faults| faults.try_into().expect("tables"));
        Experiment {
            scenario: "quiet".to_owned(),
            set: Point::new(),
            nodes: 6,
            seed: 3,
            detectors: vec!["chisme".to_owned(), "down-1s".to_owned()],
            faults: faults.unwrap_or_default(),
        }
    }

    const CUT: &str =
        "[[fault]]\nat = '1500000us'\nfor = '6s'\npartition = { off = 'node[0]+node[1]' }";

    /// The page fetches the history in slices. Together, they must match the history of an
    /// uninterrupted run.
    #[test]
    fn sliced_history_matches_uninterrupted_run() {
        let simulations = simulations();
        let fetch = |from, to| {
            let request = Request { experiment: experiment(CUT), from, to };
            simulations.history(request).expect("valid").runs
        };
        let all = fetch(-1, 9_000_000);
        let first = fetch(-1, 4_000_000);
        let next = fetch(4_000_000, 6_000_000);
        let last = fetch(6_000_000, 9_000_000);
        // No simulation is paused at 4 s any more, so this request fast-forwards a new one.
        let replayed = fetch(4_000_000, 6_000_000);
        for (n, whole) in all.iter().enumerate() {
            let parts = [&first[n], &next[n], &last[n]];
            let changes: Vec<_> = parts.iter().flat_map(|part| part.changes.clone()).collect();
            assert!(changes.len() > 30 && changes == whole.changes, "{}", whole.detector);
            assert_eq!(last[n].counts.last(), whole.counts.last());
            assert_eq!(replayed[n].changes, next[n].changes);
            assert_eq!(replayed[n].flights, next[n].flights);
            assert_eq!(replayed[n].counts, next[n].counts);
        }
    }

    /// JavaScript serializes 1.0 as 1, so a float setting must also accept an integer.
    #[test]
    fn overrides_survive_a_json_round_trip() {
        let set = r#"{ "network.duplicate": 1, "network.loss": 0.25 }"#;
        let experiment =
            Experiment { set: serde_json::from_str(set).expect("JSON"), ..experiment("") };
        let answer = simulations().history(Request { experiment, from: -1, to: 1_000_000 });
        let answer = answer.expect("valid");
        assert_eq!((answer.network.loss, &*answer.network.latency), (0.25, "0.2 to 2 ms"));
    }

    #[test]
    fn saved_scenario_reproduces_the_session() {
        let simulations = simulations();
        let text = simulations.save(&experiment(CUT)).expect("valid");
        let saved = Scenario::parse("saved", &text).expect("valid");
        assert_eq!(saved.seeds, 3..=3);
        let mut again = Live::new(&saved, 3).expect("valid");
        let shown = ShownNodes((0..6).collect());
        let end = Duration::from_secs(9);
        let again = Part::of("chisme", &mut again, end, COUNTER_INTERVAL, &shown);
        let request = Request { experiment: experiment(CUT), from: -1, to: 9_000_000 };
        let session = simulations.history(request).expect("valid").runs.remove(0);
        assert_eq!(again.flights, session.flights);
        let request = Request { experiment: experiment(CUT), from: -1, to: 9_000_000 };
        assert!(simulations.report(request).expect("valid").contains("down after 1 s"));
    }

    #[test]
    fn invalid_experiments_are_rejected() {
        let simulations = simulations();
        let refused = |change: fn(&mut Experiment)| {
            let mut experiment = experiment("");
            change(&mut experiment);
            let request = Request { experiment, from: -1, to: 1 };
            simulations.history(request).expect_err("the request is invalid").to_string()
        };
        assert!(refused(|one| one.nodes = 1_000).contains("3 to 64"));
        assert!(refused(|one| one.scenario = "../x".to_owned()).contains("unknown scenario"));
        assert!(refused(|one| one.detectors.clear()).contains("no detector"));
        assert!(refused(|one| one.detectors = vec!["down-1s".to_owned(); 9]).contains("too many"));
        let everybody = |one: &mut Experiment| {
            one.faults = vec!["partition = { off = 'all' }".parse().expect("TOML")];
        };
        assert!(refused(everybody).contains("includes every node"));
    }
}
