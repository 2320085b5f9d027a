//! Writes HTML reports: the playground page with the history of a run embedded.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::Path;

use anyhow::Context;
use chisme_sim::outcome::Outcome;
use chisme_sim::scenario::Scenario;
use chisme_terminal::{UsageError, io_message};

use crate::args::Report;
use crate::scenarios::replay_command::ReplayCommand;

/// Checks that the requested report can be written. Called before the first run.
pub(crate) fn check_writable(report: &Report) -> Result<(), UsageError> {
    let Some(path) = &report.path else { return Ok(()) };
    if path.as_os_str() == "-" {
        return Err(UsageError::new(
            "--report cannot write to stdout, which carries the results: give a file name, or ./- for a file named -",
        ));
    }
    probe_file(path)
}

/// Checks that `path` is writable, without modifying it or leaving a new file behind.
fn probe_file(path: &Path) -> Result<(), UsageError> {
    let opened = match File::create_new(path) {
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => probe_existing(path),
        Err(error) => Err(error),
    };
    opened.map_err(|error| cannot_write(path, &error))
}

/// Checks that an existing path is writable. Pipes and devices are skipped, because opening and
/// closing one could signal EOF to its reader.
fn probe_existing(path: &Path) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(metadata) if !metadata.is_file() && !metadata.is_dir() => Ok(()),
        _ => OpenOptions::new().append(true).create(true).open(path).map(drop),
    }
}

/// Creates the folder if it does not exist, and checks that files can be written to it.
pub(crate) fn probe_folder(path: &Path) -> Result<(), UsageError> {
    fs::create_dir_all(path).map_err(|error| cannot_write(path, &error))?;
    probe_file(&path.join(format!(".chisme-{}", std::process::id())))
}

fn cannot_write(path: &Path, error: &io::Error) -> UsageError {
    let why = io_message(error);
    UsageError::new(format!("cannot write {}: {why}; nothing was run", path.display()))
}

/// Writes the HTML report, if one was requested. This repeats the run to record its history.
/// `context` says how the other runs went, and `results` is the terminal output.
pub(crate) fn write(
    report: &Report,
    context: &str,
    results: &str,
    scenario: &Scenario,
    run: &Outcome,
    replay: &ReplayCommand,
) -> anyhow::Result<()> {
    let Some(path) = &report.path else { return Ok(()) };
    let command = replay.for_run(&run.point, run);
    let text = format!("{results}\nThe page shows this run: {command}\n");
    write_file(path, &chisme_playground::report(scenario, run, context, &text)?)
}

pub(crate) fn write_file(path: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}
