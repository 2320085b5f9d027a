//! Checks that each module imports only from lower layers.
//!
//! A crate's root file declares its modules from the bottom up. A `// Layer N:` comment starts each
//! layer. Modules in the same layer must not import each other.

use std::collections::{BTreeMap, BTreeSet};

use crate::{imports, read};

/// A crate with more top-level modules than this must declare layers.
const MAX_MODULES_WITHOUT_LAYERS: usize = 3;

/// Imports that are banned even though the layering would allow them, as `(crate, module, banned
/// modules)`.
const FORBIDDEN: [(&str, &str, &[&str]); 2] = [
    // Observers must not know which scenario is running, so that they cannot special-case it.
    ("chisme-sim", "observers", &["conditions", "scenario"]),
    // Reports only format results, and must not depend on the simulation itself.
    ("chisme-sim", "report", &["conditions", "world", "faults", "observers", "simulation"]),
];

#[test]
fn imports_point_to_lower_layers() {
    let mut problems = BTreeSet::new();
    for (name, root) in crate::crates() {
        let layers = layers(&read(&root));
        if layers.len() <= MAX_MODULES_WITHOUT_LAYERS {
            continue;
        }
        if layers.values().any(|layer| *layer == 0) {
            problems.insert(format!("{name}: a module is declared before `// Layer 1:`"));
            continue;
        }
        for import in imports::between_siblings(&root) {
            if import.parent.is_empty() && layers[&import.from] <= layers[&import.to] {
                let imports::Import { to, evidence, .. } = import;
                problems.insert(format!("{name}: {evidence}, but {to} is not in a lower layer"));
            }
        }
    }
    assert!(problems.is_empty(), "{}", Vec::from_iter(problems).join("\n"));
}

#[test]
fn forbidden_imports_do_not_exist() {
    let crates = BTreeMap::from_iter(crate::crates());
    for (name, module, forbidden) in FORBIDDEN {
        let layers = layers(&read(&crates[name]));
        for module in forbidden.iter().chain([&module]) {
            assert!(layers.contains_key(*module), "{name} has no module {module}");
        }
        for import in imports::between_siblings(&crates[name]) {
            if import.parent.is_empty() && import.from == module {
                assert!(!forbidden.contains(&import.to.as_str()), "{name}: {}", import.evidence);
            }
        }
    }
}

/// Maps each module declared in a crate's root file to its layer. Modules above the first layer
/// comment are in layer 0.
fn layers(root: &str) -> BTreeMap<String, usize> {
    let mut layers = BTreeMap::new();
    let mut layer = 0;
    for line in root.lines() {
        if line.starts_with("// Layer ") {
            layer += 1;
            assert!(line.starts_with(&format!("// Layer {layer}:")), "expected {layer}: {line}");
        }
        if let Some(module) = crate::declared_module(line) {
            layers.insert(module.to_owned(), layer);
        }
    }
    layers
}
