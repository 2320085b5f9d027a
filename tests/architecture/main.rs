//! Checks the structure of the source code: imports, orphaned files, portability and comment width.
//!
//! These tests only read files, so `cargo test --workspace --test architecture` takes seconds.

mod comments;
mod components;
mod cycles;
mod imports;
mod layers;
mod orphans;
mod systems;

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the repository root, relative to the package directory in which cargo runs tests.
fn repository() -> &'static Path {
    Path::new("../..")
}

/// Returns the files and folders in `folder`, sorted by name.
fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("the folder can be listed");
    let mut paths: Vec<_> =
        entries.map(|entry| entry.expect("the entry is readable").path()).collect();
    paths.sort();
    paths
}

/// Returns all files and symbolic links under `folder`, skipping `target` directories.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in entries(folder) {
        if path.is_symlink() || !path.is_dir() {
            found.push(path);
        } else if !path.ends_with("target") {
            found.extend(files(&path));
        }
    }
    found
}

/// Returns the name and the root file of each crate in `crates/` and `crates/faults/`.
fn crates() -> Vec<(String, PathBuf)> {
    let mut crates = Vec::new();
    let mut folders = entries(&repository().join("crates"));
    folders.extend(entries(&repository().join("crates/faults")));
    for folder in folders {
        let roots = [folder.join("src/lib.rs"), folder.join("src/main.rs")];
        if let Some(root) = roots.into_iter().find(|root| root.exists()) {
            let name = folder.file_name().expect("a folder has a name");
            crates.push((name.to_string_lossy().into_owned(), root));
        }
    }
    assert!(!crates.is_empty(), "no crate was found");
    crates
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// Returns the module name if `line` is a declaration such as `pub mod seed;`.
fn declared_module(line: &str) -> Option<&str> {
    let (visibility, rest) = line.split_once("mod ")?;
    if !visibility.is_empty() && !visibility.starts_with("pub") {
        return None;
    }
    let (name, _comment) = rest.split_once(';')?;
    Some(name)
}
