//! `chisme-sim swarm`: runs a random scenario for each seed, until one fails.

use std::num::NonZero;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use chisme_sim::outcome::Outcome;
use chisme_sim::scenario::Scenario;
use chisme_sim::{Point, Sweep};
use chisme_terminal::{UsageError, complain, out_if_read, with_causes};

use crate::args::{Overrides, SwarmArgs};
use crate::commands::run::shrink;
use crate::interrupt::EXIT_INTERRUPTED;
use crate::output::progress::Bar;
use crate::output::{report, results};
use crate::scenarios::load::{self, Loaded};
use crate::scenarios::replay_command::{ReplayCommand, quoted};

/// How often the time limit is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn run(args: &SwarmArgs, stop: &Arc<AtomicBool>) -> anyhow::Result<ExitCode> {
    let scenarios = RandomScenarios::new(args)?;
    report::probe_folder(&args.failures)?;
    let (done, failed) = search(args, &scenarios, stop);
    out_if_read(&format!("{done} scenarios, {} failed\n", u8::from(failed.is_some())))?;
    if let Some(outcome) = failed {
        let scenario = scenarios.draw(outcome.seed);
        return Ok(report_failure(args, &scenario, &outcome, stop));
    }
    if stop.load(Ordering::Relaxed) {
        complain("interrupted: no scenario had failed so far");
        return Ok(ExitCode::from(EXIT_INTERRUPTED));
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs random scenarios until one fails, the time is up, or `stop` is set. Returns the number of
/// runs and the failed outcome, if any.
fn search(
    args: &SwarmArgs,
    scenarios: &RandomScenarios,
    stop: &Arc<AtomicBool>,
) -> (u64, Option<Outcome>) {
    let jobs = args.jobs.or_else(|| thread::available_parallelism().ok());
    let threads = jobs.map_or(1, NonZero::get);
    let mut sweep = Sweep::new([]);
    sweep.stop = Arc::clone(stop);
    let next_seed = AtomicU64::new(args.from_seed);
    let is_over = AtomicBool::new(false);
    let workers = Workers { scenarios, sweep: &sweep, next_seed: &next_seed, is_over: &is_over };
    let (sender, outcomes) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..threads {
            let sender = sender.clone();
            scope.spawn(move || workers.run(&sender));
        }
        drop(sender);
        collect(&outcomes, args.limit, stop, &is_over)
    })
}

/// Collects outcomes until all workers have exited, then returns the run count and the first
/// failure. Sets `is_over` to stop the workers after a failure, timeout or interrupt.
fn collect(
    outcomes: &mpsc::Receiver<Outcome>,
    limit: Option<Duration>,
    stop: &AtomicBool,
    is_over: &AtomicBool,
) -> (u64, Option<Outcome>) {
    let start = Instant::now();
    let bar = Bar::endless("swarm");
    let mut done = 0;
    let mut failed: Option<Outcome> = None;
    loop {
        let is_late = limit.is_some_and(|limit| start.elapsed() >= limit);
        if is_late || stop.load(Ordering::Relaxed) || failed.is_some() {
            is_over.store(true, Ordering::Relaxed);
        }
        match outcomes.recv_timeout(POLL_INTERVAL) {
            Ok(outcome) => {
                done += 1;
                bar.count(done);
                if outcome.is_failure() && failed.is_none() {
                    failed = Some(outcome);
                }
            }
            Err(mpsc::RecvTimeoutError::Timeout) => {}
            Err(mpsc::RecvTimeoutError::Disconnected) => break,
        }
    }
    bar.done();
    (done, failed)
}

/// State shared by the worker threads.
#[derive(Clone, Copy)]
struct Workers<'a> {
    scenarios: &'a RandomScenarios,
    sweep: &'a Sweep,
    next_seed: &'a AtomicU64,
    is_over: &'a AtomicBool,
}

impl Workers<'_> {
    /// Runs one scenario after another until the search is over.
    fn run(self, outcomes: &mpsc::Sender<Outcome>) {
        while !self.is_over.load(Ordering::Relaxed) {
            let seed = self.next_seed.fetch_add(1, Ordering::Relaxed);
            let scenario = self.scenarios.draw(seed);
            let Some(outcome) = self.sweep.run_one(&scenario, &Point::new(), seed) else { return };
            if outcomes.send(outcome).is_err() {
                return;
            }
        }
    }
}

/// Generates a random scenario from a seed.
struct RandomScenarios {
    /// The scenario whose `[swarm]` table defines the ranges, or `None` for the defaults.
    ranges: Option<Scenario>,
}

impl RandomScenarios {
    fn new(args: &SwarmArgs) -> anyhow::Result<Self> {
        let Some(selector) = &args.scenario else { return Ok(Self { ranges: None }) };
        let dir = args.scenario_dir.dir.as_deref();
        let Loaded { scenario, .. } = load::one(selector, dir, &Overrides::none())?;
        if scenario.swarm.is_none() {
            let wrong =
                format!("{selector:?} has no [swarm] table: add one with the random ranges");
            return Err(UsageError::new(wrong).into());
        }
        // If the ranges are invalid, every seed fails, so one check before the first run is
        // enough.
        scenario.drawn(args.from_seed)?;
        Ok(Self { ranges: Some(scenario) })
    }

    fn draw(&self, seed: u64) -> Scenario {
        let Some(ranges) = &self.ranges else { return chisme_sim::swarm(seed) };
        let mut drawn = ranges.drawn(seed).expect("one seed draws as another");
        drawn.name = format!("{}-{seed}", ranges.name);
        drawn
    }
}

/// Reports a failure, writes its scenario to a file, and prints the command that runs it again.
fn report_failure(
    args: &SwarmArgs,
    scenario: &Scenario,
    outcome: &Outcome,
    stop: &Arc<AtomicBool>,
) -> ExitCode {
    let cause = outcome.verdict.cause().unwrap_or_default();
    let kind = results::verdict(&outcome.verdict);
    complain(&format!("{}, seed {}: {kind}: {cause}", scenario.name, outcome.seed));
    let mut text = scenario.to_toml();
    if args.shrink
        && let Some(shrunk) = shrink(scenario, outcome, stop)
    {
        text = shrunk.toml;
    }
    let path = args.failures.join(format!("{}.toml", scenario.name));
    match report::write_file(&path, &text) {
        Ok(()) => {
            let replay = ReplayCommand::file(&path).for_run(&Point::new(), outcome);
            complain(&format!("    again: {replay}"));
        }
        Err(error) => {
            // Don't propagate the write error: the exit status should reflect the failed run, and
            // the seed is enough to regenerate the scenario.
            complain(&format!("error: {}", with_causes(error.as_ref())));
            complain(&format!("    again: {}", swarm_command(args, outcome.seed)));
        }
    }
    ExitCode::FAILURE
}

/// Returns the command that regenerates and runs the scenario for `seed`.
fn swarm_command(args: &SwarmArgs, seed: u64) -> String {
    let mut command = "chisme-sim swarm".to_owned();
    if let Some(selector) = &args.scenario {
        command += &format!(" {}", quoted(selector));
        if let Some(dir) = &args.scenario_dir.dir {
            command += &format!(" --dir {}", quoted(&dir.display().to_string()));
        }
    }
    command + &format!(" --from-seed {seed}")
}
