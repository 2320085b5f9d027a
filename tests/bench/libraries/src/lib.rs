//! The part of the agent's command line and output that the benchmarks rely on.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use anyhow::Context;

/// Returns the value that follows a flag on the command line.
pub fn flag(name: &str) -> anyhow::Result<String> {
    let mut rest = std::env::args().skip_while(|word| word != name);
    rest.nth(1).with_context(|| format!("{name} is missing"))
}

/// Prints membership changes in the format of `chisme agent --events json`.
#[derive(Default)]
pub struct EventPrinter {
    members: BTreeSet<String>,
}

impl EventPrinter {
    /// Prints an event for each member that has come or gone since the last call. `members` are
    /// the names of all members that are up, including this node.
    pub fn update(&mut self, members: BTreeSet<String>) {
        let t = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let n = members.len();
        for peer in self.members.symmetric_difference(&members) {
            let event = if members.contains(peer) { "up" } else { "down" };
            println!(r#"{{"t":{t},"event":"{event}","peer":"{peer}","n":{n}}}"#);
        }
        self.members = members;
    }
}
