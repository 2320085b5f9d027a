//! The scenario file reference lists exactly the keys that the parser accepts.

use std::collections::BTreeSet;

use chisme_sim::scenario::{FAULT_EXAMPLES, Scenario};

const REFERENCE: &str = include_str!("../../../crates/chisme-book/src/reference/scenario-files.md");

/// Returns the substrings that are enclosed in backticks.
pub(crate) fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Returns the keys that the scenario table at `path` accepts, by parsing the error message for an
/// unknown key.
pub(crate) fn accepted(path: &str) -> BTreeSet<String> {
    // The error for a fault shows an example instead of the keys.
    if path == "fault" {
        let kinds = FAULT_EXAMPLES.iter().map(|(key, _)| *key);
        return kinds.chain(["at", "for", "again"]).map(str::to_owned).collect();
    }
    let list = path
        .split('.')
        .next()
        .filter(|first| ["override", "subnet", "fault", "target"].contains(first));
    let mut text = list.map(|list| format!("[[{list}]]\n")).unwrap_or_default();
    if !path.is_empty() && list != Some(path) {
        text += &format!("[{path}]\n");
    }
    text += "no_such_key = 1";
    let error = Scenario::parse("unknown key", &text).expect_err("the key is unknown").to_string();
    let expected = error.rsplit_once("expected ").map(|(_, expected)| expected);
    quoted(expected.unwrap_or_else(|| panic!("{path}: {error}"))).map(str::to_owned).collect()
}

#[test]
fn reference_has_each_key_of_scenario_files() {
    let sections = REFERENCE.split("\n## ").flat_map(|part| part.split("\n### ")).skip(1);
    let mut tables = 0;
    for section in sections {
        let (title, text) = section.split_once('\n').expect("a text follows the title");
        let path = if title == "Top-level keys" { Some("") } else { quoted(title).next() };
        let Some(path) = path else { continue };
        let rows = text.lines().filter(|line| line.starts_with("| `"));
        let names = rows.filter_map(|row| row.split(" | ").next()).flat_map(quoted);
        let keys: BTreeSet<_> = names.map(str::to_owned).collect();
        assert_eq!(keys, accepted(path), "{title}");
        tables += 1;
    }
    assert!(tables > 20, "{tables}");
}
