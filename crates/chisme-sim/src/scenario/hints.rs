//! Error messages for a fault that is written wrongly. Each shows a correct example,
//! because serde's own message only lists the keys.

use toml::{Table, Value};

use super::expect::Expect;
use crate::conditions::Link;

/// The key of each kind of fault, and an example of its value.
pub const FAULT_EXAMPLES: [(&str, &str); 24] = [
    ("kill", r#""n1""#),
    ("power_off", r#""n1""#),
    ("freeze", r#""n1""#),
    ("partition", r#"[["n0", "n1"], ["n2"]]"#),
    ("link", r#"{ from = "all", to = "all", is = { loss = 0.3 } }"#),
    ("partition_oneway", r#"{ from = "n1", to = "rest" }"#),
    ("flip_flop", r#"{ nodes = "n1", period = "2s" }"#),
    ("swizzle", r#"{ nodes = "all", step = "1s" }"#),
    ("restart", r#"{ nodes = "n1" }"#),
    ("terminate", r#"{ nodes = "n1" }"#),
    ("rolling_restart", r#"{ nodes = "all", every = "2s" }"#),
    ("record", r#"{ nodes = "n1", bytes = 100 }"#),
    ("message", r#"{ nodes = "n1" }"#),
    ("pause", r#""n1""#),
    ("stall", r#""n1""#),
    ("slow", r#"{ nodes = "n1", per_datagram = "100ms" }"#),
    ("small_buffer", r#"{ nodes = "n1", datagrams = 2 }"#),
    ("reuse_address", r#""n1""#),
    ("change_address", r#"["n1", "n2"]"#),
    ("duplicate_name", r#""n1""#),
    ("clock", r#"{ nodes = "n1", step_seconds = 60 }"#),
    ("dns", r#"{ nodes = "all", answer = "timeout" }"#),
    ("attack", r#"{ nodes = "n1", kind = "flood", rate = 50 }"#),
    ("subnet", r#"{ name = "lan", nodes = "n1", change = "break" }"#),
];

/// How many of the [`FAULT_EXAMPLES`], from the first, are shown for a key that resembles none.
const COMMON_FAULTS: usize = 5;

/// The lowest Jaro-Winkler similarity, from 0 to 1, at which a key counts as a misspelling.
const MIN_SIMILARITY: f64 = 0.85;

/// Returns whether the value of the fault `key` must be a table.
pub(super) fn takes_table(key: &str) -> bool {
    FAULT_EXAMPLES.iter().any(|(known, value)| *known == key && value.starts_with('{'))
}

/// Explains why `key = value` is not a fault. `problem` is what the parser has found.
pub(super) fn explain(key: &str, value: &Value, problem: &str) -> String {
    if let Some(example) = example_of(key) {
        return format!("{problem}\nFor example:\n    {example}");
    }
    if Table::from_iter([(key.to_owned(), value.clone())]).try_into::<Expect>().is_ok() {
        return format!("`{key}` is an expectation. Put the heading [expect] above it");
    }
    if let Some(settings) = link_settings(key, value) {
        return format!(
            "`{key}` is a property of the links between nodes. To change it on all links, write:\n    \
             link = {{ from = \"all\", to = \"all\", is = {{ {settings} }} }}"
        );
    }
    if key == "crash" {
        return "`crash` is ambiguous. Kill the process, or power off its host:\n    \
                kill = \"n1\"\n    power_off = \"n1\""
            .to_owned();
    }
    match most_similar(key).and_then(example_of) {
        Some(example) => format!("unknown field `{key}`. Did you mean this?\n    {example}"),
        None => format!("unknown field `{key}`. {}", whole_fault()),
    }
}

/// Explains where `key = value` belongs, if it stands at the top level of a file by mistake.
pub(super) fn misplaced(key: &str, value: &Value) -> Option<String> {
    if let Some(settings) = link_settings(key, value) {
        return Some(format!(
            "is a property of the network. Write:\n    network = {{ {settings} }}"
        ));
    }
    // `subnet` is also a top-level key.
    let is_kind_of_fault = example_of(key).is_some() && key != "subnet";
    if is_kind_of_fault || ["at", "for", "faults"].contains(&key) {
        return Some(format!("belongs under the heading [[fault]]. {}", whole_fault()));
    }
    None
}

/// Shows a complete fault, and the most common kinds.
pub(super) fn whole_fault() -> String {
    let mut text = "A fault has a start, a duration and one line that says what happens:\n    \
                    [[fault]]\n    at = \"5s\"\n    for = \"30s\""
        .to_owned();
    for (index, (key, value)) in FAULT_EXAMPLES[..COMMON_FAULTS].iter().enumerate() {
        let prefix = if index == 0 { "" } else { "# or " };
        text += &format!("\n    {prefix}{key} = {value}");
    }
    text + "\nThe book's page \"Scenario files\" lists all kinds of faults."
}

fn example_of(key: &str) -> Option<String> {
    let (_, value) = FAULT_EXAMPLES.iter().find(|(known, _)| *known == key)?;
    Some(format!("{key} = {value}"))
}

/// Returns the link setting that `key = value` probably means, if any.
fn link_settings(key: &str, value: &Value) -> Option<String> {
    let as_written = Table::from_iter([(key.to_owned(), value.clone())]);
    if as_written.try_into::<Link>().is_ok_and(|link| link.loss.is_none_or(|loss| loss <= 1.0)) {
        return Some(format!("{key} = {value}"));
    }
    match key {
        "loss" | "packet_loss" | "drop" => Some("loss = 0.3".to_owned()),
        "latency" | "delay" | "jitter" => Some(r#"latency = "200ms""#.to_owned()),
        _ => None,
    }
}

/// Returns the kind of fault of which `key` is probably a misspelling.
fn most_similar(key: &str) -> Option<&'static str> {
    let mut best = None;
    let mut highest = MIN_SIMILARITY;
    for (known, _) in FAULT_EXAMPLES {
        let similarity = strsim::jaro_winkler(key, known);
        if similarity > highest {
            best = Some(known);
            highest = similarity;
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::scenario::{Fault, TimedFault};

    #[test]
    fn each_kind_of_fault_has_a_valid_example() {
        let mut keys = BTreeSet::new();
        for (key, value) in FAULT_EXAMPLES {
            let timed = TimedFault::try_from(format!("{key} = {value}").as_str()).expect(key);
            keys.insert(timed.fault.key());
        }
        // serde's message quotes the unknown key, and then all kinds.
        let error = toml::from_str::<Fault>("unknown = 1").expect_err("there is no such fault");
        let kinds: BTreeSet<&str> = error.message().split('`').skip(3).step_by(2).collect();
        assert_eq!(keys, kinds);
    }
}
