//! Runs a scenario at every point of its grid with every seed, in parallel.
//!
//! Results are ordered by grid point and seed, regardless of thread scheduling.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use super::outcome::{Outcome, Point, Verdict};
use super::run::run_with;
use super::summary::Summary;
use crate::scenario::Scenario;

/// The settings of a parallel run over many seeds.
#[derive(Clone, Debug)]
pub struct Sweep {
    /// The seeds that run at every point of the grid.
    pub seeds: Vec<u64>,
    /// The number of threads.
    pub jobs: NonZero<usize>,
    /// Cancels the current runs when it is set. The finished results are returned.
    pub stop: Arc<AtomicBool>,
}

/// The progress of a sweep, reported after each run.
#[derive(Clone, Copy, Debug)]
pub struct Progress<'a> {
    /// The outcome of the run that has just finished.
    pub outcome: &'a Outcome,
    /// The number of finished runs.
    pub done: usize,
    /// The total number of runs.
    pub total: usize,
    /// The number of finished runs that failed.
    pub failed: usize,
}

/// The results of all seeds at one point of the grid.
#[derive(Debug, serde::Serialize)]
pub struct Results {
    /// The values of the grid's parameters.
    pub point: Point,
    /// The outcomes, in the order of the seeds.
    pub runs: Vec<Outcome>,
}

impl Sweep {
    /// Creates a sweep with these seeds and one thread per processor.
    pub fn new(seeds: impl IntoIterator<Item = u64>) -> Self {
        let jobs = thread::available_parallelism().unwrap_or(NonZero::<usize>::MIN);
        Self { seeds: seeds.into_iter().collect(), jobs, stop: Arc::default() }
    }

    /// Runs the scenario at every point with every seed. `progress` is called after each run, from
    /// any thread but never concurrently.
    ///
    /// The results are in the order of [`Scenario::points`] and of the seeds. Cancelled runs are
    /// missing.
    pub fn run(
        &self,
        scenario: &Scenario,
        progress: impl FnMut(Progress<'_>) + Send,
    ) -> Vec<Results> {
        let points = scenario.points();
        let total = points.len() * self.seeds.len();
        let next = AtomicUsize::new(0);
        let collected = Mutex::new(Collected { outcomes: BTreeMap::new(), failed: 0, progress });
        thread::scope(|scope| {
            for _ in 0..self.jobs.get().min(total) {
                scope.spawn(|| self.work(scenario, &points, &next, &collected));
            }
        });
        let collected = collected.into_inner().unwrap_or_else(PoisonError::into_inner);
        let mut results = Vec::new();
        for point in points {
            results.push(Results { point, runs: Vec::new() });
        }
        for (number, outcome) in collected.outcomes {
            results[number / self.seeds.len()].runs.push(outcome);
        }
        results
    }

    /// Claims run numbers from `next` and executes them, until none is left or the sweep stops.
    fn work(
        &self,
        scenario: &Scenario,
        points: &[Point],
        next: &AtomicUsize,
        collected: &Mutex<Collected<impl FnMut(Progress<'_>)>>,
    ) {
        let total = points.len() * self.seeds.len();
        while !self.stop.load(Ordering::Relaxed) {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= total {
                break;
            }
            let point = &points[number / self.seeds.len()];
            let seed = self.seeds[number % self.seeds.len()];
            let outcome = run_with(scenario, point, seed, &self.stop, |_| ());
            let Some(outcome) = outcome else { break };
            // Ignore poisoning: a panic in the progress callback does not corrupt the
            // collected outcomes.
            let mut collected = collected.lock().unwrap_or_else(PoisonError::into_inner);
            collected.add(number, outcome, total);
        }
    }

    /// Runs the scenario at one point with one seed. Ignores the seeds of the sweep. Returns `None`
    /// if the run was cancelled.
    pub fn run_one(&self, scenario: &Scenario, point: &Point, seed: u64) -> Option<Outcome> {
        run_with(scenario, point, seed, &self.stop, |_| ())
    }
}

/// The finished runs, shared between the worker threads.
struct Collected<P> {
    /// Outcomes keyed by run index.
    outcomes: BTreeMap<usize, Outcome>,
    failed: usize,
    progress: P,
}

impl<P: FnMut(Progress<'_>)> Collected<P> {
    fn add(&mut self, number: usize, outcome: Outcome, total: usize) {
        self.failed += usize::from(outcome.is_failure());
        let done = self.outcomes.len() + 1;
        (self.progress)(Progress { outcome: &outcome, done, total, failed: self.failed });
        self.outcomes.insert(number, outcome);
    }
}

impl Results {
    /// Aggregates the measurements of all runs.
    pub fn summary(&self) -> Summary {
        Summary::of(&self.runs.iter().collect::<Vec<_>>())
    }
}

/// Returns the worst verdict of all failed runs. Returns [`Verdict::Passed`] if none failed.
pub fn worst(results: &[Results]) -> Verdict {
    let mut worst = Verdict::Passed;
    for run in results.iter().flat_map(|results| &results.runs) {
        worst = worst.worse(run.verdict.clone());
    }
    worst
}

/// Returns the known misses of a scenario that were met in every run. They can be removed from the
/// file.
pub fn no_longer_missed(scenario: &Scenario, results: &[Results]) -> Vec<String> {
    let mut met = scenario.known_misses.clone();
    let mut has_run = false;
    for run in results.iter().flat_map(|results| &results.runs) {
        has_run = true;
        met.retain(|name| run.expectations.iter().any(|line| line.what == *name && line.met));
    }
    if has_run { met } else { Vec::new() }
}
