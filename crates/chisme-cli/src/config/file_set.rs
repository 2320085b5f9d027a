//! Reads `--config`, which names one file or a directory of them: TOML files, and JSON files
//! with services and checks, which a higher layer interprets.
//!
//! No file overrides another: tags and services add up, and anything that two files set is an
//! error.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use chisme_terminal::{UsageError, io_message};

use super::file::{ConfigFile, read_text};
use crate::process::home_dir::tilde;

/// The maximum number of files in a configuration directory.
const MAX_FILES: usize = 1_024;

/// The files of a directory that count as configuration.
const EXTENSIONS: [&str; 3] = [".toml", ".json", ".hcl"];

/// Keys that must not disappear on reload. Keys in the same group can replace each other.
///
/// If a key disappears, the file may be only partly written, and applying it would silently reset
/// that setting to its default.
const REQUIRED_ON_RELOAD: [&[&str]; 2] = [&["cookie", "cookie_file"], &["connect"]];

/// The parsed configuration files. Empty without `--config`.
#[derive(Default)]
pub(crate) struct FileSet {
    /// The value of `--config`.
    pub(crate) path: PathBuf,
    pub(super) files: Vec<ConfigFile>,
    pub(crate) json_files: Vec<JsonFile>,
}

/// A JSON file with services and checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JsonFile {
    pub(crate) path: PathBuf,
    pub(crate) text: String,
    /// Whether the file has no text, as after a write that has failed. `text` is then what it had
    /// before, if anything.
    pub(crate) is_blank: bool,
}

impl JsonFile {
    fn read(path: PathBuf) -> Result<Self, UsageError> {
        let (text, _) = read_text(&path)?;
        Ok(Self { path, is_blank: text.trim().is_empty(), text })
    }
}

impl FileSet {
    /// Reads the file at `path`, or the files in that directory.
    pub(super) fn read(path: &Path) -> Result<Self, UsageError> {
        let paths = list(path).map_err(|error| {
            UsageError::new(format!("config directory {}: {}", path.display(), io_message(&error)))
        })?;
        let mut files = Vec::new();
        let mut json_files = Vec::new();
        for path in paths {
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("json") => json_files.push(JsonFile::read(path)?),
                // Skipping the file would silently drop its services and checks.
                Some("hcl") => {
                    return Err(UsageError::new(format!(
                        "config file {}: HCL is not supported: write its services and checks as JSON or TOML, and remove the file",
                        path.display()
                    )));
                }
                _ => files.push(ConfigFile::read(&path)?),
            }
        }
        check_no_overlap(&files)?;
        Ok(Self { path: path.to_owned(), files, json_files })
    }

    /// Returns the file that has the setting `key`.
    pub(super) fn file_with(&self, key: &str) -> Option<&ConfigFile> {
        self.files.iter().find(|file| file.settings.contains_key(key))
    }

    pub(super) fn tags(&self) -> BTreeMap<String, String> {
        self.files.iter().flat_map(|file| file.tags.clone()).collect()
    }

    /// Lets each file that has become blank keep the definitions that it had `before`.
    pub(crate) fn keep_definitions_of(&mut self, before: &Self) {
        for file in self.json_files.iter_mut().filter(|file| file.is_blank) {
            if let Some(old) = before.json_files.iter().find(|old| old.path == file.path) {
                *file = JsonFile { is_blank: true, ..old.clone() };
            }
        }
    }

    /// Describes each blank JSON file.
    pub(crate) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for file in self.json_files.iter().filter(|file| file.is_blank) {
            problems.push(format!(
                "the config file {} is empty, so it is not applied: restore or remove it, and run `chisme reload`",
                tilde(&file.path)
            ));
        }
        problems
    }

    /// Returns whether any file has a seed command.
    pub(super) fn has_seed_command(&self) -> bool {
        let seeds = self.files.iter().filter_map(|file| file.settings.get("connect"));
        seeds.flatten().any(|seed| seed.contains("exec:"))
    }

    /// Describes a required key or final newline that was present `before`, but is missing now.
    /// Used on reload to detect a file that may be truncated.
    pub(crate) fn lost_since(&self, before: &Self) -> Option<String> {
        for group in REQUIRED_ON_RELOAD {
            if let Some(old) = group.iter().find_map(|key| before.file_with(key))
                && group.iter().all(|key| self.file_with(key).is_none())
            {
                let keys = group.join("` or `");
                return Some(format!("{} no longer has `{keys}`", tilde(&old.path)));
            }
        }
        for file in self.files.iter().filter(|file| !file.ends_line) {
            if before.files.iter().any(|old| old.path == file.path && old.ends_line) {
                return Some(format!("{} no longer has its final newline", tilde(&file.path)));
            }
        }
        None
    }
}

/// Returns `path` itself, or if that is a directory, its configuration files in alphabetical order.
pub(super) fn list(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name();
        let text = name.to_string_lossy();
        // Editors and configuration tools give their temporary files hidden names.
        if text.starts_with('.') || !EXTENSIONS.iter().any(|end| text.ends_with(end)) {
            continue;
        }
        if files.len() == MAX_FILES {
            return Err(io::Error::other(format!("at most {MAX_FILES} files are allowed")));
        }
        files.push(path.join(name));
    }
    files.sort();
    Ok(files)
}

fn check_no_overlap(files: &[ConfigFile]) -> Result<(), UsageError> {
    let mut seen = BTreeMap::new();
    for file in files {
        let settings = file.settings.keys().map(|key| format!("`{key}`"));
        let tags = file.tags.keys().map(|key| format!("the tag `{key}`"));
        let services = file.services.iter().map(|(id, _)| format!("the service ID `{id}`"));
        for entry in settings.chain(tags).chain(services) {
            if let Some(other) = seen.insert(entry.clone(), &file.path)
                && *other != file.path
            {
                return Err(UsageError::new(format!(
                    "{entry} is set in both {} and {}: keep one",
                    tilde(other),
                    tilde(&file.path)
                )));
            }
        }
    }
    Ok(())
}
