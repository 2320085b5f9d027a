//! Checks the dependencies between modules: components do not use each other. Only `node` uses all
//! of them, and only `swim` uses foca.
#![expect(clippy::disallowed_methods, reason = "it reads sources; the state machine does not")]

use std::fs;
use std::path::{Path, PathBuf};

const COMPONENTS: [&str; 14] = [
    "contacts",
    "detector",
    "filter",
    "gossip",
    "join",
    "leave",
    "lifelines",
    "messages",
    "missing",
    "paths",
    "records",
    "swim",
    "sync",
    "transport",
];

/// Returns all sources with their paths inside `src`, without comments and tests.
fn sources() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut folders = vec![root.clone()];
    let mut sources = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("the folder is there") {
            let path = entry.expect("it can be read").path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            let text = fs::read_to_string(&path).expect("it is text");
            let code = text.split("#[cfg(test)]\nmod tests {").next().expect("there is a start");
            let code = code.lines().filter(|line| !line.trim_start().starts_with("//"));
            let path = path.strip_prefix(&root).expect("it is in there").to_owned();
            sources.push((path, code.collect::<Vec<_>>().join("\n")));
        }
    }
    sources
}

/// Returns the component or module that a file belongs to.
fn module_of(path: &Path) -> String {
    let first = path.iter().next().expect("a path has a first part");
    Path::new(first).with_extension("").to_string_lossy().into_owned()
}

#[test]
fn only_node_knows_components() {
    let sources = sources();
    let mut found = Vec::new();
    for component in COMPONENTS {
        assert!(sources.iter().any(|(path, _)| module_of(path) == component), "{component}");
        let is_outside = |path: &Path| {
            let module = module_of(path);
            module != component && module != "node" && module != "lib"
        };
        for (path, code) in sources.iter().filter(|(path, _)| is_outside(path)) {
            // As a path, or in a list: `use crate::{Instant, missing}`.
            let lists = code.split("use crate::{").skip(1);
            let mut listed = lists.flat_map(|list| list.split('}').next().unwrap_or("").split(','));
            let is_listed = listed.any(|name| name.trim().split("::").next() == Some(component));
            if is_listed || code.contains(&format!("crate::{component}::")) {
                found.push(format!("{} uses {component}", path.display()));
            }
        }
    }
    assert!(found.is_empty(), "a component returns actions instead: {found:#?}");
}

#[test]
fn only_swim_knows_foca() {
    for (path, code) in sources() {
        let knows_foca = code.contains("foca::") || code.contains("use foca");
        assert!(!knows_foca || module_of(&path) == "swim", "{}", path.display());
    }
}
