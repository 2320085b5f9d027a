//! Passes the leases that `chisme run` has ended while its agent was away on to the next agent.
//!
//! That agent restores the saved leases, and would take their expiry for a crash.
//!
//! Each note is an empty file beside the control socket, with the holder in its name. The agent
//! never opens a note, which it might not be allowed to do if `chisme run` runs as root.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// A note's extension is this prefix, followed by the holder.
const PREFIX: &str = "ended-";

/// Notes that `holder` has ended its lease at the agent with this control socket.
pub(crate) fn add(socket: &Path, holder: &str) {
    // Ignore errors: the service is then listed as failing, with a reason that names the doubt.
    _ = File::create_new(path(socket, holder));
}

/// Returns the noted holders.
pub(crate) fn read(socket: &Path) -> Vec<String> {
    let Some(Ok(entries)) = socket.parent().map(fs::read_dir) else { return Vec::new() };
    entries.flatten().filter_map(|entry| holder_of(&entry.path(), socket)).collect()
}

/// Removes the notes of these holders. Call this once a state without their leases has been saved.
pub(crate) fn remove(socket: &Path, holders: &[String]) {
    for holder in holders {
        _ = fs::remove_file(path(socket, holder));
    }
}

/// Returns the holder that `file` names, if it is a note for the agent with this control socket.
fn holder_of(file: &Path, socket: &Path) -> Option<String> {
    let holder = file.extension()?.to_str()?.strip_prefix(PREFIX)?;
    (file == path(socket, holder)).then(|| holder.to_owned())
}

fn path(socket: &Path, holder: &str) -> PathBuf {
    socket.with_extension(format!("{PREFIX}{holder}"))
}
