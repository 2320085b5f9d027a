//! Checks that no two modules import each other, directly or through other modules.

use std::collections::BTreeSet;

use crate::imports::{self, Import};

#[test]
fn no_crate_has_an_import_cycle() {
    let mut problems = Vec::new();
    for (name, root) in crate::crates() {
        let imports = imports::between_siblings(&root);
        let mut reported = BTreeSet::new();
        for import in imports.iter().filter(|import| closes_cycle(import, &imports)) {
            if reported.insert((&import.parent, &import.from, &import.to)) {
                let Import { from, to, evidence, .. } = import;
                problems.push(format!("{name}: {from} -> {to}, because {evidence}"));
            }
        }
    }
    assert!(problems.is_empty(), "these imports form cycles:\n{}", problems.join("\n"));
}

/// Returns whether a chain of imports leads from the imported module back to the importing module.
fn closes_cycle(import: &Import, all: &[Import]) -> bool {
    let mut reached = BTreeSet::from([&import.to]);
    let mut pending = vec![&import.to];
    while let Some(module) = pending.pop() {
        for next in all.iter().filter(|next| next.parent == import.parent && next.from == *module) {
            if reached.insert(&next.to) {
                pending.push(&next.to);
            }
        }
    }
    reached.contains(&import.from)
}
