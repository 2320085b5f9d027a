//! Loads scenarios and applies `--set` overrides.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use anyhow::Context;
use chisme_sim::Point;
use chisme_sim::scenario::Scenario;
use chisme_terminal::UsageError;

use super::catalog::{Catalog, Entry, Source};
use super::lookup::{self, Selection};
use super::replay_command::{ReplayCommand, quoted};
use crate::args::Overrides;

/// The maximum size of a scenario file in bytes.
const MAX_FILE: u64 = 1 << 20;

/// A loaded scenario, with the arguments needed to replay it.
pub(crate) struct Loaded {
    pub(crate) replay: ReplayCommand,
    pub(crate) scenario: Scenario,
}

/// A scenario and the name of its folder. The folder name is empty for a top-level scenario.
pub(crate) struct Listed {
    pub(crate) folder: String,
    pub(crate) scenario: Scenario,
}

/// Loads the scenario selected by the argument `selector`. `dir` is the value of `--dir`.
pub(crate) fn one(
    selector: &str,
    dir: Option<&Path>,
    overrides: &Overrides,
) -> Result<Loaded, UsageError> {
    match lookup::select(selector, dir)? {
        Selection::File(entry) => load(&entry, selector, None, overrides),
        Selection::Named(entry) => load(&entry, selector, dir, overrides),
        Selection::DiskFolder(_) | Selection::CatalogFolder(_) => Err(is_a_folder(selector)),
    }
}

/// Loads the scenarios that `selectors` refer to. A folder expands to the scenarios it contains,
/// except those already selected.
pub(crate) fn many(
    selectors: &[String],
    dir: Option<&Path>,
    overrides: &Overrides,
) -> Result<Vec<Loaded>, UsageError> {
    let mut loaded = Vec::new();
    let mut sources = Vec::new();
    let mut from_folders = Vec::new();
    for selector in selectors {
        let (entry, dir) = match lookup::select(selector, dir)? {
            Selection::File(entry) => (entry, None),
            Selection::Named(entry) => (entry, dir),
            folder => {
                for (entry, selector, dir) in members(folder, dir)? {
                    if !sources.contains(&entry.source) && !from_folders.contains(&entry.source) {
                        loaded.push(load(&entry, &selector, dir, overrides)?);
                        from_folders.push(entry.source);
                    }
                }
                continue;
            }
        };
        if !from_folders.contains(&entry.source) {
            loaded.push(load(&entry, selector, dir, overrides)?);
            sources.push(entry.source);
        }
    }
    Ok(loaded)
}

/// A scenario in a folder, with the argument and `--dir` value that would select it individually.
type Member<'a> = (Entry, String, Option<&'a Path>);

/// Lists the scenarios in a folder. Fails if part of the folder couldn't be scanned.
fn members(folder: Selection, dir: Option<&Path>) -> Result<Vec<Member<'_>>, UsageError> {
    let is_on_disk = matches!(folder, Selection::DiskFolder(_));
    let catalog = folder.into_catalog();
    if let Some(skipped) = catalog.skipped.first() {
        return Err(UsageError::new(skipped.reason.clone()));
    }
    let mut members = Vec::new();
    for entry in catalog.entries {
        let (selector, dir) = match &entry.source {
            Source::File(file) if is_on_disk => (file.display().to_string(), None),
            _ => (entry.path(), dir),
        };
        members.push((entry, selector, dir));
    }
    Ok(members)
}

/// Returns the TOML source of the scenario selected by `selector`.
pub(crate) fn text(selector: &str, dir: Option<&Path>) -> Result<String, UsageError> {
    match lookup::select(selector, dir)? {
        Selection::File(entry) | Selection::Named(entry) => read(&entry),
        Selection::DiskFolder(_) | Selection::CatalogFolder(_) => Err(is_a_folder(selector)),
    }
}

/// Loads all scenarios, or only those in `folder`, sorted by folder and name. Also returns an error
/// for each one that failed to load.
pub(crate) fn all(
    folder: Option<&str>,
    dir: Option<&Path>,
) -> Result<(Vec<Listed>, Vec<UsageError>), UsageError> {
    let mut catalog = Catalog::open(dir)?;
    if let Some(folder) = folder {
        catalog = lookup::select_folder(folder, dir, catalog)?.into_catalog();
    }
    let mut scenarios = Vec::new();
    let mut errors = Vec::new();
    for skipped in catalog.skipped {
        errors.push(UsageError::new(skipped.reason));
    }
    for entry in catalog.entries {
        match parse(&entry) {
            Ok(scenario) => scenarios.push(Listed { folder: entry.folder, scenario }),
            Err(error) => errors.push(error),
        }
    }
    Ok((scenarios, errors))
}

/// Loads a scenario and applies the overrides. `selector` and `dir` are recorded for the replay
/// command.
fn load(
    entry: &Entry,
    selector: &str,
    dir: Option<&Path>,
    overrides: &Overrides,
) -> Result<Loaded, UsageError> {
    let scenario = parse(entry)?.with(&point(overrides)?);
    let scenario = scenario.map_err(|error| invalid(entry, &error))?;
    Ok(Loaded { replay: ReplayCommand::new(selector, dir, overrides), scenario })
}

fn parse(entry: &Entry) -> Result<Scenario, UsageError> {
    Scenario::parse(&entry.name, &read(entry)?).map_err(|error| invalid(entry, &error))
}

fn read(entry: &Entry) -> Result<String, UsageError> {
    match &entry.source {
        Source::BuiltIn(text) => Ok((*text).to_owned()),
        Source::File(path) => {
            read_file(path).map_err(|error| invalid(entry, &format_args!("{error:#}")))
        }
    }
}

fn read_file(path: &Path) -> anyhow::Result<String> {
    let metadata = std::fs::metadata(path)?;
    anyhow::ensure!(metadata.is_file(), "not a regular file");
    anyhow::ensure!(metadata.len() <= MAX_FILE, "longer than {MAX_FILE} bytes");
    std::fs::read_to_string(path).context("not text")
}

fn invalid(entry: &Entry, error: &dyn Display) -> UsageError {
    match &entry.source {
        Source::File(path) => UsageError::new(format!("{}: {error}", path.display())),
        Source::BuiltIn(_) => UsageError::new(format!("{} (built in): {error}", entry.name)),
    }
}

fn is_a_folder(selector: &str) -> UsageError {
    UsageError::new(format!(
        "{selector:?} is a folder, but this command takes one scenario: see `chisme-sim list {}`",
        quoted(selector)
    ))
}

/// Parses the values of `--set`.
pub(crate) fn point(overrides: &Overrides) -> Result<Point, UsageError> {
    let mut point = BTreeMap::new();
    for text in &overrides.set {
        let Some((key, value)) = text.split_once('=') else {
            return Err(UsageError::new(format!(
                "--set {text:?} is invalid: expected KEY=VALUE, such as network.loss=0.2 or fault.0.for=\"1m\""
            )));
        };
        // Treat a value that isn't valid TOML as a string, because the shell strips quotes.
        let line = format!("value = {value}");
        let parsed = line.parse::<toml::Table>().ok().and_then(|mut table| table.remove("value"));
        let value = parsed.unwrap_or_else(|| toml::Value::String(value.to_owned()));
        if point.insert(key.trim().to_owned(), value).is_some() {
            return Err(UsageError::new(format!("--set {key} is given twice")));
        }
    }
    Ok(point)
}
