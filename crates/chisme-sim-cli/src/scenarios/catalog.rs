//! The catalog of named scenarios, both on disk and built in.

use std::collections::BTreeSet;
use std::io;
use std::path::{MAIN_SEPARATOR, Path, PathBuf};

use chisme_scenarios::BUILT_IN;
use chisme_terminal::UsageError;
use walkdir::{DirEntry, WalkDir};

use crate::args::DEFAULT_DIR;

/// The maximum folder nesting depth that is scanned.
const MAX_DEPTH: usize = 8;

/// The maximum number of entries that a scan visits. Symlinks can blow up the count even without
/// forming a loop.
const MAX_VISITED: usize = 100_000;

/// Where a scenario's TOML comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source {
    File(PathBuf),
    BuiltIn(&'static str),
}

/// A scenario that has not been read yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The folder path within the catalog, or empty at the top level.
    pub(super) folder: String,
    /// The file name without `.toml`.
    pub(super) name: String,
    pub(super) source: Source,
}

impl Entry {
    /// Creates an entry for `file` in the given catalog folder.
    pub(super) fn file(folder: &str, file: &Path) -> Self {
        let name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Self { folder: folder.to_owned(), name, source: Source::File(file.to_owned()) }
    }

    /// Returns the entry's catalog path, such as `partitions/bridge`.
    pub(super) fn path(&self) -> String {
        if self.folder.is_empty() {
            return self.name.clone();
        }
        format!("{}/{}", self.folder, self.name)
    }
}

/// A file or folder that the scan had to skip.
#[derive(Debug)]
pub(super) struct Skipped {
    /// The path relative to the catalog root.
    path: PathBuf,
    pub(super) reason: String,
}

/// Scenarios, sorted by folder and then by name.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub(super) entries: Vec<Entry>,
    pub(super) skipped: Vec<Skipped>,
}

impl Catalog {
    /// Scans `dir` for scenarios. If `dir` is `None`, scans `simulations` and adds the built-in
    /// scenarios. A file shadows a built-in scenario of the same name.
    pub(super) fn open(dir: Option<&Path>) -> Result<Self, UsageError> {
        if let Some(dir) = dir {
            if !dir.is_dir() {
                return Err(UsageError::new(format!(
                    "scenario folder {} is not a directory: correct or unset --dir or CHISME_SIM_DIR",
                    dir.display()
                )));
            }
            return Ok(Self::scan(dir));
        }
        let local = Path::new(DEFAULT_DIR);
        let mut catalog = if local.is_dir() { Self::scan(local) } else { Self::default() };
        for (path, text) in BUILT_IN {
            let (folder, name) = path.split_once('/').expect("each one is in a folder");
            if !catalog.entries.iter().any(|entry| entry.name == name) {
                let source = Source::BuiltIn(text);
                catalog.entries.push(Entry { folder: folder.into(), name: name.into(), source });
            }
        }
        catalog.sort();
        Ok(catalog)
    }

    /// Finds the `*.toml` files in `root` and its subfolders. Follows symlinks and ignores hidden
    /// entries.
    pub(super) fn scan(root: &Path) -> Self {
        let mut catalog = Self::default();
        let walk = WalkDir::new(root).follow_links(true).max_depth(MAX_DEPTH + 1);
        let walk = walk.sort_by_file_name().into_iter();
        let visible = walk.filter_entry(|found| found.depth() == 0 || !is_hidden(found.path()));
        for (visited, found) in visible.enumerate() {
            if visited == MAX_VISITED {
                catalog.skip(root, root, &format!("more than {MAX_VISITED} files and folders"));
                break;
            }
            match found {
                Ok(found) => catalog.add(root, &found),
                Err(error) => catalog.add_error(root, &error),
            }
        }
        catalog.sort();
        catalog
    }

    fn add(&mut self, root: &Path, found: &DirEntry) {
        let path = found.path();
        if found.file_type().is_dir() {
            if found.depth() > MAX_DEPTH {
                self.skip(root, path, &format!("more than {MAX_DEPTH} levels of folders"));
            }
        } else if is_scenario(path) {
            let folder = relative(root, path).parent().unwrap_or(Path::new(""));
            let folder = folder.to_string_lossy().replace(MAIN_SEPARATOR, "/");
            self.entries.push(Entry::file(&folder, path));
        }
    }

    fn add_error(&mut self, root: &Path, error: &walkdir::Error) {
        // The only non-I/O error is a symlink loop. Ignore it, since its target is already being
        // scanned.
        let Some(cause) = error.io_error() else { return };
        let path = error.path().unwrap_or(root);
        let is_broken_link = cause.kind() == io::ErrorKind::NotFound;
        if is_hidden(path) || (is_broken_link && !is_scenario(path)) {
            return;
        }
        self.skip(root, path, &cause.to_string());
    }

    fn skip(&mut self, root: &Path, path: &Path, reason: &str) {
        let reason = format!("{}: {reason}", path.display());
        self.skipped.push(Skipped { path: relative(root, path).to_owned(), reason });
    }

    fn sort(&mut self) {
        self.entries.sort_by(|a, b| (&a.folder, &a.name).cmp(&(&b.folder, &b.name)));
    }

    /// Returns the scenario whose path is `selector`, or else all scenarios named `selector`.
    pub(super) fn matching(&self, selector: &str) -> Vec<&Entry> {
        if let Some(entry) = self.entries.iter().find(|entry| entry.path() == selector) {
            return vec![entry];
        }
        self.entries.iter().filter(|entry| entry.name == selector).collect()
    }

    /// Returns the part of the catalog that is in `folder` or below it.
    pub(super) fn below(mut self, folder: &str) -> Self {
        let folder = Path::new(folder);
        self.entries.retain(|entry| Path::new(&entry.folder).starts_with(folder));
        self.skipped.retain(|part| part.path.starts_with(folder) || folder.starts_with(&part.path));
        self
    }

    /// Returns all folders that contain a scenario, directly or in a subfolder.
    pub(super) fn folders(&self) -> BTreeSet<String> {
        let mut folders = BTreeSet::new();
        for entry in &self.entries {
            for folder in Path::new(&entry.folder).ancestors() {
                folders.insert(folder.to_string_lossy().into_owned());
            }
        }
        folders.remove("");
        folders
    }
}

fn relative<'a>(root: &Path, path: &'a Path) -> &'a Path {
    path.trim_prefix(root)
}

fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

fn is_scenario(path: &Path) -> bool {
    // Exclude `Cargo.toml`, because the built-in scenario folder is also a crate.
    path.extension().is_some_and(|extension| extension == "toml") && !path.ends_with("Cargo.toml")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_simulation_file_is_built_in() {
        let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../simulations"));
        let catalog = Catalog::scan(root);
        let paths: Vec<String> = catalog.entries.iter().map(Entry::path).collect();
        assert_eq!(paths, BUILT_IN.iter().map(|(path, _)| *path).collect::<Vec<_>>());
        let folders = catalog.folders();
        for entry in &catalog.entries {
            // The scripts in `.ci` and `tests/lab/bench` also rely on unique names and a single
            // folder level.
            assert!(!entry.folder.is_empty() && !entry.folder.contains('/'), "{entry:?}");
            assert_eq!(catalog.matching(&entry.name), [entry], "its name is unique");
            assert!(!folders.contains(&entry.name), "a folder is called {}", entry.name);
        }
    }
}
