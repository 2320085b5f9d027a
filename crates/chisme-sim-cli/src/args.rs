//! The command line of `chisme-sim`.

use std::num::NonZero;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

/// The default folder for scenarios.
pub(super) const DEFAULT_DIR: &str = "simulations";

/// The maximum number of seeds in a `--seeds` range.
const MAX_SEEDS: u64 = 1_000_000;

/// The maximum number of parallel runs. Each uses a thread.
const MAX_JOBS: usize = 256;

/// Simulates whole clusters of chisme nodes under virtual time, with partitions, crashes and packet
/// loss.
#[derive(Debug, Parser)]
#[command(
    name = "chisme-sim",
    version,
    disable_help_subcommand = true,
    after_help = "Examples:\n  chisme-sim play\n  chisme-sim run split-half-heal"
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The commands of `chisme-sim`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Serve the playground, a web page for injecting faults into a simulated cluster.
    #[command(after_help = "Examples:\n  chisme-sim play\n  chisme-sim play split-half-heal\n  \
        chisme-sim play --set nodes.count=32 --set network.loss=0.1")]
    Play(PlayArgs),
    /// Run scenarios in parallel, with many random seeds at each grid point.
    #[command(after_help = "Examples:\n  chisme-sim run split-half-heal\n  \
        chisme-sim run partitions crashes --seeds 1..50 --report all.html\n  \
        chisme-sim run steady-loss --set network.loss=0.15\n  \
        chisme-sim run swim-detection --csv > runs.csv\n\n\
        Exit status: 0 if all runs passed, 1 on failure, 2 on a usage error, 130 on Ctrl-C.")]
    Run(Box<RunArgs>),
    /// List the scenarios and their purpose, by folder.
    #[command(
        after_help = "Examples:\n  chisme-sim list\n  chisme-sim list --all\n  chisme-sim list partitions"
    )]
    List(ListArgs),
    /// Print a scenario's TOML, for use as a template.
    #[command(
        after_help = "Example:\n  chisme-sim show split-half-heal > mine.toml && chisme-sim run mine.toml"
    )]
    Show {
        /// A scenario file, or the name of a scenario.
        #[arg(value_name = "FILE|NAME")]
        scenario: String,
        #[command(flatten)]
        scenario_dir: ScenarioDir,
    },
    /// Replay one run of a scenario from its random seed, and print the full results.
    #[command(after_help = "Examples:\n  chisme-sim replay split-half-heal --seed 7 -v\n  \
        chisme-sim replay power-off-one --seed 3 --report run.html")]
    Replay(Box<ReplayArgs>),
    /// Fuzz the protocol: run random scenarios until one fails.
    #[command(after_help = "Examples:\n  chisme-sim swarm --for 10m\n  \
        chisme-sim swarm --from-seed 1000 --shrink\n\n\
        Exit status: 0 if no scenario failed within the time limit, 1 if one failed, 130 on Ctrl-C.")]
    Swarm(SwarmArgs),
}

/// The option that selects the scenario folder.
#[derive(Args, Clone, Debug)]
pub(crate) struct ScenarioDir {
    /// The folder to search for scenarios, including subfolders. [default: ./simulations if it
    /// exists, plus the built-in scenarios]
    #[arg(long, value_name = "DIR", env = "CHISME_SIM_DIR")]
    pub(crate) dir: Option<PathBuf>,
}

/// Command-line overrides for a scenario's settings.
#[derive(Args, Clone, Debug)]
pub(crate) struct Overrides {
    /// Override a scenario setting with a key path and a TOML value (repeatable), such as
    /// network.loss=0.2, fault.0.for=1m or nodes.count=64.
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
}

impl Overrides {
    pub(crate) const fn none() -> Self {
        Self { set: Vec::new() }
    }
}

/// The option that requests an HTML report in addition to the terminal output.
#[derive(Args, Clone, Debug)]
pub(crate) struct Report {
    /// Write a self-contained HTML report with the figures, a timeline and a replay.
    #[arg(long = "report", value_name = "FILE")]
    pub(crate) path: Option<PathBuf>,
}

/// The arguments of `chisme-sim list`.
#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// List all scenarios in this folder.
    #[arg(value_name = "FOLDER")]
    pub(crate) folder: Option<String>,
    /// Also list the built-in scenarios that are chisme's regression tests.
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) scenario_dir: ScenarioDir,
    /// Print JSON instead of a table.
    #[arg(long)]
    pub(crate) json: bool,
}

/// The arguments of `chisme-sim play`.
#[derive(Args, Debug)]
pub(crate) struct PlayArgs {
    /// A scenario file or name. Its faults are injected in addition to yours. [default: no faults]
    #[arg(value_name = "FILE|NAME")]
    pub(crate) scenario: Option<String>,
    #[command(flatten)]
    pub(crate) scenario_dir: ScenarioDir,
    #[command(flatten)]
    pub(crate) overrides: Overrides,
    /// The random seed.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) seed: u64,
    /// The local port to listen on. [default: 4790, or a free port if 4790 is in use]
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,
}

/// The arguments of `chisme-sim run`.
#[derive(Args, Debug)]
pub(crate) struct RunArgs {
    /// Scenario files, scenario names (bridge or partitions/bridge), or folders (partitions).
    #[arg(value_name = "FILE|NAME|FOLDER", required = true)]
    pub(crate) scenarios: Vec<String>,
    #[command(flatten)]
    pub(crate) scenario_dir: ScenarioDir,
    /// The random seeds, as an inclusive range. [default: the scenario's seeds]
    #[arg(long, value_name = "FROM..TO", value_parser = seeds)]
    pub(crate) seeds: Option<(u64, u64)>,
    /// The number of threads. [default: one per processor]
    #[arg(long, value_name = "N", value_parser = jobs)]
    pub(crate) jobs: Option<NonZero<usize>>,
    #[command(flatten)]
    pub(crate) overrides: Overrides,
    /// Minimize the first failing scenario: fewer faults, fewer nodes, less time.
    #[arg(long)]
    pub(crate) shrink: bool,
    /// Print a JSON summary on stdout instead of tables. The `shrunk` field holds the result of
    /// --shrink.
    #[arg(long)]
    pub(crate) json: bool,
    /// Print CSV on stdout instead of tables, with one row for each run.
    #[arg(long, conflicts_with_all = ["json", "shrink"])]
    pub(crate) csv: bool,
    #[command(flatten)]
    pub(crate) report: Report,
}

/// The arguments of `chisme-sim replay`.
#[derive(Args, Debug)]
pub(crate) struct ReplayArgs {
    /// A scenario file, or the name of a scenario.
    #[arg(value_name = "FILE|NAME")]
    pub(crate) scenario: String,
    #[command(flatten)]
    pub(crate) scenario_dir: ScenarioDir,
    /// The random seed.
    #[arg(long, value_name = "N")]
    pub(crate) seed: u64,
    #[command(flatten)]
    pub(crate) overrides: Overrides,
    /// Print a line for each membership change and process state change.
    #[arg(long, short)]
    pub(crate) verbose: bool,
    #[command(flatten)]
    pub(crate) report: Report,
}

/// The arguments of `chisme-sim swarm`.
#[derive(Args, Debug)]
pub(crate) struct SwarmArgs {
    /// A scenario file or name. Its [swarm] table sets the ranges of the random values. [default:
    /// ranges that a correct implementation must pass]
    #[arg(value_name = "FILE|NAME")]
    pub(crate) scenario: Option<String>,
    #[command(flatten)]
    pub(crate) scenario_dir: ScenarioDir,
    /// Stop after this time. [default: run until a failure or Ctrl-C]
    #[arg(long = "for", value_name = "TIME", value_parser = time)]
    pub(crate) limit: Option<Duration>,
    /// The first random seed. Each seed generates a different scenario.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) from_seed: u64,
    /// The number of parallel runs. [default: one per processor]
    #[arg(long, value_name = "N", value_parser = jobs)]
    pub(crate) jobs: Option<NonZero<usize>>,
    /// Minimize a failing scenario before writing it.
    #[arg(long)]
    pub(crate) shrink: bool,
    /// The folder to write a failing scenario to. It is created if it does not exist.
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub(crate) failures: PathBuf,
}

fn time(text: &str) -> Result<Duration, String> {
    chisme_terminal::parse_duration(text)
        .map_err(|error| format!("{error}; expected a duration such as 10m or 1h 30m"))
}

fn seeds(text: &str) -> Result<(u64, u64), String> {
    let (from, to) = text.split_once("..").unwrap_or((text, text));
    match (from.parse(), to.trim_prefix('=').parse()) {
        (Ok(from), Ok(to)) if from <= to && to - from < MAX_SEEDS => Ok((from, to)),
        (Ok(from), Ok(to)) if from <= to => {
            Err(format!("more than {MAX_SEEDS} seeds; split the range"))
        }
        _ => Err("expected a range such as 1..1000, or a single seed".to_owned()),
    }
}

fn jobs(text: &str) -> Result<NonZero<usize>, String> {
    match text.parse::<usize>().map(NonZero::new) {
        Ok(None) => Err("jobs: at least 1".to_owned()),
        Ok(Some(jobs)) if jobs.get() <= MAX_JOBS => Ok(jobs),
        Ok(Some(_)) => Err(format!("jobs: at most {MAX_JOBS}")),
        Err(_) => Err(format!("expected a number from 1 to {MAX_JOBS}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_ranges_are_rejected() {
        assert_eq!(seeds("1..50"), Ok((1, 50)));
        assert_eq!(seeds("7"), Ok((7, 7)));
        assert_eq!(seeds("1..1000000"), Ok((1, 1_000_000)));
        assert_eq!(seeds("1..=3"), Ok((1, 3)));
        for wrong in ["1..==3", "1..===3", "=1..3", "1...3"] {
            assert!(seeds(wrong).is_err_and(|error| error.contains("1..1000")), "{wrong}");
        }
        for many in ["0..1000000", "0..18446744073709551615"] {
            assert!(seeds(many).is_err_and(|error| error.contains("1000000")), "{many}");
        }
        assert_eq!(jobs("256").map(NonZero::get), Ok(256));
        for wrong in ["0", "257", "-1"] {
            assert!(jobs(wrong).is_err(), "{wrong}");
        }
        for wrong in ["", "a..b", "5..1", "-1..2"] {
            assert!(seeds(wrong).is_err(), "{wrong}");
        }
    }
}
