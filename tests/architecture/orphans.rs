//! Checks that every source file is compiled. The compiler silently ignores a file that no `mod`
//! declares, so its tests would never run.

use std::path::{Path, PathBuf};

use crate::{declared_module, entries, read, repository};

/// The files that declare the modules of their folder.
const PARENTS: [&str; 3] = ["mod.rs", "lib.rs", "main.rs"];

#[test]
fn each_file_is_declared_as_a_module() {
    let mut orphans = Vec::new();
    find_orphans(&repository().join("crates"), &mut orphans);
    find_orphans(&repository().join("tests"), &mut orphans);
    assert!(orphans.is_empty(), "no `mod` declares these: {orphans:#?}");
}

fn find_orphans(folder: &Path, orphans: &mut Vec<PathBuf>) {
    let mut declarations = String::new();
    let parents = PARENTS.map(|name| folder.join(name));
    for parent in parents.into_iter().chain([folder.with_extension("rs")]) {
        if parent.exists() {
            declarations += &read(&parent);
        }
    }
    // Strip the indentation because files may be declared inside an inline module.
    let lines = declarations.lines().map(str::trim_start);
    let declared: Vec<_> = lines.filter_map(declared_module).collect();

    for path in entries(folder) {
        if path.is_dir() && !path.is_symlink() && !path.ends_with("target") {
            find_orphans(&path, orphans);
        }
        // Skip folders that have no parent module, such as `examples`. Their files are targets.
        if declarations.is_empty() || !is_module(&path) {
            continue;
        }
        let name = path.file_stem().expect("the file has a name").to_string_lossy();
        if !declared.contains(&&*name) {
            orphans.push(path);
        }
    }
}

fn is_module(path: &Path) -> bool {
    if path.is_dir() {
        return path.join("mod.rs").exists();
    }
    let is_parent = PARENTS.iter().any(|parent| path.ends_with(parent));
    !is_parent
        && !path.ends_with("build.rs")
        && path.extension().is_some_and(|extension| extension == "rs")
}
