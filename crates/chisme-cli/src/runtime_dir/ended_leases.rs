//! Passes the leases that `chisme run` has ended while its agent was away on to the next agent.
//!
//! That agent restores the saved leases, and would take their expiry for a crash.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

/// Notes that `holder` has ended its lease at the agent with this control socket.
pub(crate) fn add(socket: &Path, holder: &str) {
    let file = File::options().append(true).create(true).open(path(socket));
    // Ignore errors: the service is then listed as failing, with a reason that names the doubt.
    _ = file.and_then(|mut file| file.write_all(format!("{holder}\n").as_bytes()));
}

/// Returns the noted holders.
pub(crate) fn read(socket: &Path) -> Vec<String> {
    let text = fs::read_to_string(path(socket)).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// Removes the note. Call this once a state without its leases has been saved.
pub(crate) fn remove(socket: &Path) {
    _ = fs::remove_file(path(socket));
}

fn path(socket: &Path) -> PathBuf {
    socket.with_extension("ended")
}
