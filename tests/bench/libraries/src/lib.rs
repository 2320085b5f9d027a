//! The part of the agent's command line and output that the `footprint` benchmark relies on.

use anyhow::Context;

/// Returns the value that follows a flag on the command line.
pub fn flag(name: &str) -> anyhow::Result<String> {
    let mut rest = std::env::args().skip_while(|word| word != name);
    rest.nth(1).with_context(|| format!("{name} is missing"))
}

/// Prints the number of members that are up, as the agent's events do.
pub fn print_members(count: usize) {
    println!(r#"{{"n":{count}}}"#);
}
