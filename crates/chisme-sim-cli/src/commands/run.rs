//! `chisme-sim run`: runs scenarios with many seeds and prints a table of the results.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chisme_playground::Report;
use chisme_sim::outcome::{Outcome, Verdict};
use chisme_sim::scenario::Scenario;
use chisme_sim::{Judged, Patience, Point, Results, Shrunk, Sweep};
use chisme_terminal::{UsageError, complain, complain_lines, out_if_read, stdout_has_colours};
use serde_json::json;

use crate::args::RunArgs;
use crate::interrupt::{EXIT_INTERRUPTED, stop_on_interrupt};
use crate::output::progress::Bar;
use crate::output::results::Batch;
use crate::output::{csv, report, results, tables};
use crate::scenarios::load;
use crate::scenarios::load::Loaded;
use crate::scenarios::replay_command::ReplayCommand;

/// Runs all scenarios, prints the results and writes the requested report.
pub(crate) fn run(args: &RunArgs) -> anyhow::Result<ExitCode> {
    // Load all scenarios up front, so that an invalid file fails before anything runs.
    let dir = args.scenario_dir.dir.as_deref();
    let loaded = load::many(&args.scenarios, dir, &args.overrides)?;
    reject_duplicate_names(&loaded)?;
    report::check_writable(&args.report)?;
    let stop = stop_on_interrupt()?;
    let mut batches = Vec::new();
    for Loaded { replay, scenario } in loaded {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let results = sweep(args, &scenario, &stop);
        batches.push(Batch { scenario, replay, results });
    }
    let judged: Vec<Judged> = batches.iter().flat_map(Batch::judged).collect();
    print_results(args, &batches, &judged, &stop)?;
    if stop.load(Ordering::Relaxed) {
        complain("interrupted: the results above are partial");
        return Ok(ExitCode::from(EXIT_INTERRUPTED));
    }
    let mut worst = Verdict::Passed;
    for batch in &batches {
        worst = worst.worse(chisme_sim::worst(&batch.results));
    }
    for target in &judged {
        worst = worst.worse(target.verdict());
    }
    Ok(if worst == Verdict::Passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Fails if two scenarios have the same name, because the tables group runs by name.
fn reject_duplicate_names(loaded: &[Loaded]) -> Result<(), UsageError> {
    let mut names: Vec<&str> = loaded.iter().map(|one| one.scenario.name.as_str()).collect();
    names.sort_unstable();
    for [name, next] in names.array_windows() {
        if name == next {
            return Err(UsageError::new(format!(
                "two of the selected scenarios are named {name:?}: run them separately, or rename one file"
            )));
        }
    }
    Ok(())
}

fn sweep(args: &RunArgs, scenario: &Scenario, stop: &Arc<AtomicBool>) -> Vec<Results> {
    let seeds = match args.seeds {
        Some((from, to)) => from..=to,
        None => scenario.seeds.clone(),
    };
    let mut sweep = Sweep::new(seeds);
    sweep.stop = Arc::clone(stop);
    if let Some(jobs) = args.jobs {
        sweep.jobs = jobs;
    }
    let total = sweep.seeds.len() * scenario.points().len();
    let bar = Bar::new(&scenario.name, total, args.json || args.csv);
    let results = sweep.run(scenario, |progress| bar.step(progress.done, progress.failed));
    bar.done();
    results
}

fn print_results(
    args: &RunArgs,
    batches: &[Batch],
    judged: &[Judged],
    stop: &Arc<AtomicBool>,
) -> anyhow::Result<()> {
    let outcomes: Vec<Outcome> = batches.iter().flat_map(Batch::runs).cloned().collect();
    let notes = results::targets(judged)
        + &results::known_misses(batches)
        + &results::downs_by_fault(batches)
        + &results::papers(batches);
    // With `--json`, print nothing yet. The output must be a single JSON document, which also has
    // to include the `--shrink` result.
    if args.csv {
        out_if_read(&csv::render(&outcomes)?)?;
    } else if !args.json {
        out_if_read(&tables::render(&outcomes, stdout_has_colours()))?;
        out_if_read(&notes)?;
    }
    let failures = results::failures(batches);
    if !failures.is_empty() {
        complain_lines(failures.trim_end());
    }
    for verdict in judged.iter().map(Judged::verdict) {
        if let Some(cause) = verdict.cause() {
            complain(&format!("target missed: {cause}"));
        }
    }
    let shrunk = if args.shrink { shrink_first(batches, stop) } else { None };
    if args.json {
        let mut document = chisme_sim::report::json(&outcomes, judged);
        document["interrupted"] = stop.load(Ordering::Relaxed).into();
        let papers: Vec<_> = batches.iter().flat_map(Batch::compared_with_paper).collect();
        document["papers"] = json!(papers);
        if let Some(shrunk) = shrunk {
            document["shrunk"] = json!({
                "scenario": shrunk.scenario.name, "seed": shrunk.outcome.seed, "toml": shrunk.toml,
            });
        }
        out_if_read(&(serde_json::to_string_pretty(&document)? + "\n"))?;
    } else if let Some(shrunk) = &shrunk {
        out_if_read(&format!("# seed {}\n{}\n", shrunk.outcome.seed, shrunk.toml.trim_end()))?;
    }
    if let Some(path) = &args.report.path {
        let results = tables::render(&outcomes, false) + &notes + &failures;
        write_report(path, batches, &results::overview(&outcomes, judged), &results, stop)?;
    }
    Ok(())
}

/// Writes a report for the scenario with the worst run.
fn write_report(
    path: &Path,
    batches: &[Batch],
    overview: &str,
    results: &str,
    stop: &Arc<AtomicBool>,
) -> anyhow::Result<()> {
    if stop.load(Ordering::Relaxed) {
        complain("interrupted: no report was written");
        return Ok(());
    }
    let Some(replayed) = report::worst(batches.iter().flat_map(Batch::runs)) else { return Ok(()) };
    let batch = batches.iter().find(|batch| batch.scenario.name == replayed.scenario);
    let batch = batch.expect("each run belongs to a batch");
    let targets = &batch.judged();
    let mut context = overview.to_owned();
    if batches.len() > 1 {
        context += &format!(" This is the worst of {} scenarios.", batches.len());
    }
    let report = Report {
        scenario: &batch.scenario,
        replayed,
        results: &batch.results,
        targets,
        context: &context,
        details: results,
    };
    report::write(path, report, &batch.replay)
}

/// Shrinks the first failed run's scenario and prints the command to replay it.
fn shrink_first(batches: &[Batch], stop: &Arc<AtomicBool>) -> Option<Shrunk> {
    for batch in batches {
        let Some(run) = batch.runs().find(|run| run.is_failure()) else { continue };
        let shrunk = shrink(&batch.scenario, run, stop)?;
        let file = format!("{}.toml", shrunk.scenario.name);
        let replay = ReplayCommand::file(Path::new(&file)).for_run(&Point::new(), &shrunk.outcome);
        complain_lines(&format!("shrunk: save it as {file}\n    again: {replay}"));
        return Some(shrunk);
    }
    complain("nothing to shrink: no single run failed; targets apply to all seeds together");
    None
}

/// Shrinks the scenario of a failed run and prints each step.
pub(crate) fn shrink(scenario: &Scenario, run: &Outcome, stop: &Arc<AtomicBool>) -> Option<Shrunk> {
    let patience = Patience { stop: Arc::clone(stop), ..Patience::default() };
    chisme_sim::shrink(scenario, &run.point, run.seed, &patience, |step| {
        complain(&format!("smaller: {step}"));
    })
}
