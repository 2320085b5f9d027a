//! Checks that the components of `chisme-proto` are isolated: only `node` may use them, and only
//! `swim` may use foca.

use crate::imports::{Coverage, Tree};
use crate::repository;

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
    "path::reachability",
    "path::mtu",
    "path::validation",
    "pubsub",
    "security",
];

#[test]
fn only_node_uses_components() {
    let tree = proto();
    for component in COMPONENTS {
        assert!(tree.has_module(component), "chisme-proto has no module {component}");
    }
    let found = violations(&tree);
    assert!(found.is_empty(), "return an action instead of calling a component: {found:#?}");
}

#[test]
fn only_swim_uses_foca() {
    for (user, path) in proto().paths() {
        if path.iter().any(|segment| segment == "foca") {
            assert_eq!(component_of(user), Some("detector::swim"), "{} uses foca", user.join("::"));
        }
    }
}

#[test]
fn imports_of_components_are_found_in_any_spelling() {
    let source = "
        mod types { pub struct Instant; }
        mod join {
            use leave::*;
            pub use leave::Leave;
            mod dial { use super::leave::Leave; }
            mod leave { pub use crate::types::Instant; pub struct Leave; }
            mod seeds { use super::Leave; }
        }
        mod leases { use crate::join::leave::Instant; }
        mod metadata { fn f() { crate::join::leave::f(); } }
        mod node { use crate::join::leave::Leave; }
        mod pubsub { use crate::{Instant, join::{leave, Other}}; }
    ";
    let expected = [
        "join uses join::leave",
        "join::dial uses join::leave",
        "join::seeds uses join::leave",
        "leases uses join::leave",
        "metadata uses join::leave",
        "pubsub uses join::leave",
        "pubsub uses join",
    ];
    assert_eq!(violations(&Tree::from_source(source)), expected);
}

fn proto() -> Tree {
    Tree::load(&repository().join("crates/chisme-proto/src/lib.rs"), Coverage::WithTests)
}

/// Returns a message for each use of a component from outside that component. `node` and the crate
/// root may use any component.
fn violations(tree: &Tree) -> Vec<String> {
    let mut found = Vec::new();
    for (user, path) in tree.paths() {
        if user.is_empty() || user[0] == "node" {
            continue;
        }
        // For a re-exported item, check both the re-exporting and the defining module.
        let (named, _) = tree.descend(user, path);
        for module in [named, tree.resolve(user, path)] {
            if let Some(used) = component_of(&module)
                && Some(used) != component_of(user)
            {
                found.push(format!("{} uses {used}", user.join("::")));
            }
        }
    }
    found.dedup();
    found
}

/// Returns the innermost component that contains `module`.
fn component_of(module: &[String]) -> Option<&'static str> {
    let path = format!("{}::", module.join("::"));
    let enclosing = COMPONENTS.into_iter().filter(|name| path.starts_with(&format!("{name}::")));
    enclosing.max_by_key(|name| name.len())
}
