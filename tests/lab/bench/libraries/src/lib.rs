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
    /// Prints that a member is up, unless it already was.
    pub fn up(&mut self, name: &str) {
        if self.members.insert(name.to_owned()) {
            self.print("up", name);
        }
    }

    /// Prints that a member is down, unless it already was.
    pub fn down(&mut self, name: &str) {
        if self.members.remove(name) {
            self.print("down", name);
        }
    }

    fn print(&self, event: &str, peer: &str) {
        let t = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let n = self.members.len();
        println!(r#"{{"t":{t},"event":"{event}","peer":"{peer}","n":{n}}}"#);
    }
}
