//! Resolves a command-line argument to scenarios. The first match wins:
//!
//! 1. a file
//! 2. a catalog scenario: `partitions/bridge`, or `bridge` if only one scenario has that name
//! 3. a catalog folder
//! 4. a folder on disk that contains scenarios
//!
//! An argument that ends with `/` selects a folder.

use std::path::Path;

use chisme_terminal::UsageError;

use super::catalog::{Catalog, Entry};
use super::replay_command::quoted;
use crate::args::DEFAULT_DIR;

/// The similarity score, from 0 to 1, above which a name is suggested as the correction for a typo.
const SUGGESTION_THRESHOLD: f64 = 0.6;

/// What a command-line argument resolved to.
pub(super) enum Selection {
    /// A file, given by its path.
    File(Entry),
    /// A catalog scenario, given by its name.
    Named(Entry),
    /// A folder, given by its path.
    DiskFolder(Catalog),
    CatalogFolder(Catalog),
}

impl Selection {
    /// Returns the selected scenarios.
    pub(super) fn into_catalog(self) -> Catalog {
        match self {
            Self::File(entry) | Self::Named(entry) => {
                Catalog { entries: vec![entry], skipped: Vec::new() }
            }
            Self::DiskFolder(catalog) | Self::CatalogFolder(catalog) => catalog,
        }
    }
}

/// Resolves an argument to a scenario or folder. `dir` is the value of `--dir`.
pub(super) fn select(selector: &str, dir: Option<&Path>) -> Result<Selection, UsageError> {
    let path = Path::new(selector);
    let is_toml = selector.ends_with(".toml") && path.exists() && !path.is_dir();
    if path.is_file() || is_toml {
        return Ok(Selection::File(Entry::file("", path)));
    }
    // Try the exact path first, to avoid scanning the folder.
    let exact = dir.unwrap_or(Path::new(DEFAULT_DIR)).join(format!("{selector}.toml"));
    if exact.is_file() {
        return Ok(Selection::Named(Entry::file("", &exact)));
    }
    let catalog = Catalog::open(dir)
        .map_err(|error| UsageError::new(format!("{selector:?} is not a file, and {error}")))?;
    // Accept `partitions/bridge.toml` as a catalog path, but treat a bare `bridge.toml` as a
    // missing file.
    let without_extension = selector.strip_suffix(".toml").filter(|stem| stem.contains('/'));
    match catalog.matching(without_extension.unwrap_or(selector))[..] {
        [] => select_folder(selector, dir, catalog),
        [entry] => Ok(Selection::Named(entry.clone())),
        ref several => {
            let paths: Vec<String> = several.iter().map(|entry| entry.path()).collect();
            Err(UsageError::new(format!(
                "several scenarios are named {selector:?}: choose one of {}",
                paths.join(", ")
            )))
        }
    }
}

/// Resolves an argument that must refer to a folder.
pub(super) fn select_folder(
    selector: &str,
    dir: Option<&Path>,
    catalog: Catalog,
) -> Result<Selection, UsageError> {
    // Prefer catalog folders to folders on disk, since the user's project may have an unrelated
    // folder with the same name, such as `dns` or `data`.
    let folder = selector.trim_end_matches('/');
    if catalog.folders().contains(folder) {
        return Ok(Selection::CatalogFolder(catalog.below(folder)));
    }
    let path = Path::new(selector);
    let on_disk = if path.is_dir() { Catalog::scan(path) } else { Catalog::default() };
    if !on_disk.entries.is_empty() {
        return Ok(Selection::DiskFolder(on_disk));
    }
    if let Some(skipped) = on_disk.skipped.first() {
        return Err(UsageError::new(skipped.reason.clone()));
    }
    if path.is_dir() {
        return Err(UsageError::new(format!(
            "no scenario in {selector}: it contains no *.toml file"
        )));
    }
    Err(not_found(selector, dir, &catalog))
}

fn not_found(selector: &str, dir: Option<&Path>, catalog: &Catalog) -> UsageError {
    let mut text = format!("no file, folder or scenario matches {selector:?}");
    let mut list = "chisme-sim list".to_owned();
    if let Some(dir) = dir {
        let dir = dir.display().to_string();
        text += &format!(" in {dir}");
        list += &format!(" --dir {}", quoted(&dir));
    }
    match suggestion(selector, catalog) {
        Some(similar) => text += &format!(": did you mean {similar}?"),
        None => text.push(';'),
    }
    UsageError::new(format!("{text} `{list}` shows all scenarios"))
}

/// Returns the scenario or folder whose name is most similar to the last part of `selector`.
fn suggestion(selector: &str, catalog: &Catalog) -> Option<String> {
    let typed = Path::new(selector).file_stem()?.to_str()?;
    let mut paths: Vec<String> = catalog.entries.iter().map(Entry::path).collect();
    paths.extend(catalog.folders());
    let mut best = None;
    let mut highest = SUGGESTION_THRESHOLD;
    for path in paths {
        let name = path.rsplit('/').next().unwrap_or(&path);
        let similarity = strsim::normalized_damerau_levenshtein(typed, name);
        if similarity > highest && path != selector {
            highest = similarity;
            best = Some(path);
        }
    }
    best
}
