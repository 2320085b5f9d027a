//! Checks the dependencies between modules: components do not use each other. Only `node` uses all
//! of them, and only `swim` uses foca.
#![expect(clippy::disallowed_methods, reason = "it reads sources; the state machine does not")]

use std::fs;
use std::path::{Path, PathBuf};

/// Each component's module path. `join::leave` and `join::reconnect` are separate components from
/// `join`.
const COMPONENTS: [&str; 20] = [
    "detector::lifelines",
    "detector::isolation",
    "detector::schedule",
    "detector::swim",
    "detector::verifier",
    "gossip::anti_entropy",
    "gossip::broadcast",
    "gossip::record_history",
    "gossip::transfer",
    "join",
    "join::leave",
    "join::reconnect",
    "leases",
    "membership::admission",
    "metadata",
    "path::address_tests",
    "path::mtu",
    "path::validation",
    "pubsub",
    "security",
];

/// Returns each source file's path relative to `src`, and its code with comments and tests
/// stripped.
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

/// Returns the module of a file, such as `join::dial`.
fn module_of(file: &Path) -> String {
    let file = file.with_extension("");
    let parts: Vec<_> = file.iter().map(|part| part.to_string_lossy()).collect();
    parts.join("::").trim_end_matches("::mod").to_owned()
}

/// Returns the innermost component that contains a module or an item.
fn component_of(path: &str) -> Option<&'static str> {
    let path = format!("{path}::");
    let around = COMPONENTS.into_iter().filter(|name| path.starts_with(&format!("{name}::")));
    around.max_by_key(|name| name.len())
}

/// Returns all paths in the code. Lists are expanded: `a::{b, c}` gives `a::b` and `a::c`.
fn paths_in(code: &str) -> Vec<String> {
    let mut paths = Vec::new();
    // The path prefix of each open brace, or an empty string if the brace isn't an import list.
    let mut prefixes: Vec<String> = Vec::new();
    let mut word = String::new();
    for character in code.chars() {
        if character.is_alphanumeric() || matches!(character, '_' | ':') {
            word.push(character);
            continue;
        }
        let path = format!("{}{word}", prefixes.last().map_or("", String::as_str));
        if character == '{' {
            prefixes.push(if word.ends_with("::") { path } else { String::new() });
        } else if !word.is_empty() && path.contains("::") {
            paths.push(path);
        }
        if character == '}' {
            prefixes.pop();
        }
        word.clear();
    }
    paths
}

/// Resolves a path used in `module` to a path from the crate root.
fn resolve(module: &str, path: &str) -> String {
    let mut parts: Vec<&str> = module.split("::").collect();
    for part in path.split("::") {
        match part {
            "crate" => parts.clear(),
            "super" => _ = parts.pop(),
            "self" => {}
            _ => parts.push(part),
        }
    }
    parts.join("::")
}

#[test]
fn only_node_knows_components() {
    let sources = sources();
    for component in COMPONENTS {
        assert!(sources.iter().any(|(file, _)| module_of(file) == component), "{component}");
    }
    let mut found = Vec::new();
    for (file, code) in &sources {
        let module = module_of(file);
        if file.starts_with("node") || module == "lib" {
            continue;
        }
        for path in paths_in(code) {
            if let Some(used) = component_of(&resolve(&module, &path))
                && Some(used) != component_of(&module)
            {
                found.push(format!("{} uses {used}", file.display()));
            }
        }
    }
    assert!(found.is_empty(), "a component returns actions instead: {found:#?}");
}

#[test]
fn imports_of_components_are_found_in_any_spelling() {
    for (module, code) in [
        ("pubsub", "use crate::{Instant, join::{leave, Other}};"),
        ("pubsub", "fn f() { crate::join::leave::f(); }"),
        ("join::dial", "use super::leave::Leave;"),
        ("join", "use leave::*;"),
    ] {
        let mut paths = paths_in(code).into_iter();
        let is_found =
            paths.any(|path| component_of(&resolve(module, &path)) == Some("join::leave"));
        assert!(is_found, "{code}");
    }
}

#[test]
fn only_swim_knows_foca() {
    for (file, code) in sources() {
        let knows_foca = code.contains("foca::") || code.contains("use foca");
        assert!(!knows_foca || file.starts_with("detector/swim"), "{}", file.display());
    }
}
