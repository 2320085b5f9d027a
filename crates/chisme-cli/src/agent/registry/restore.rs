//! Restores the desired state before the node starts. Loads the state file, then applies the
//! configuration file on top, just like a reload.
//!
//! The state file lives in the runtime directory, which is normally cleared on reboot.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use anyhow::bail;
use chisme_terminal::{UsageError, io_message};

use super::store::outdated_marker;
use crate::agent::desired::change::Change;
use crate::agent::desired::saved::Loaded;
use crate::agent::desired::state::DesiredState;
use crate::agent::desired::step::RunTime;
use crate::config::settings::Settings;
use crate::process::home_dir::tilde;

/// The maximum number of bytes to read. The limits on checks, leases and record size keep a valid
/// state file below this size.
const MAX_FILE_BYTES: u64 = 64 * 1024 * 1024;

/// The agent's initial desired state.
#[derive(Debug)]
pub(crate) struct Restored {
    pub(crate) state: DesiredState,
    /// Operator-facing descriptions of anything that could not be restored.
    pub(crate) notices: Vec<String>,
}

/// Builds the change that applies the configuration file's tags and services.
///
/// # Errors
/// Fails if the change is refused even when applied to an empty state.
pub(crate) fn configuration(settings: &Settings) -> Result<Change, UsageError> {
    let file = &settings.sources.file;
    let change =
        Change::Configure { tags: settings.tags.clone(), services: settings.services.clone() };
    match DesiredState::default().apply(change.clone(), RunTime::default()) {
        Ok(_) => Ok(change),
        Err(refusal) => {
            Err(UsageError::new(format!("`service` in {}: {refusal}", tilde(&file.path))))
        }
    }
}

/// Loads the state file at `path` and applies the [`configuration`].
///
/// # Errors
/// Fails if the file exists but cannot be read, because starting anyway would overwrite it.
pub(crate) fn restore(path: &Path, configuration: Change) -> anyhow::Result<Restored> {
    let Loaded { mut state, lost } = match read(path) {
        Ok(file) => DesiredState::from_file(&file),
        Err(error) if error.kind() == ErrorKind::NotFound => Loaded::default(),
        Err(error) => bail!(
            "cannot read the saved tags and services: {}: {}; repair the file, or delete it to start without them",
            path.display(),
            io_message(&error)
        ),
    };
    let mut notices = Vec::new();
    if !lost.is_empty() {
        notices.push(format!("{} is damaged: cannot restore {}", path.display(), lost.join(", ")));
    }
    if outdated_marker(path).exists() {
        notices.push(format!(
            "the last agent could not write {}: its latest changes are lost, and all checks must pass again",
            path.display()
        ));
        state.forget_results();
    }
    match state.apply(configuration, RunTime::default()) {
        Ok(applied) => state = applied.state,
        Err(refusal) => notices.push(format!(
            "the configuration file was not applied, because it does not fit beside the saved tags and services ({refusal}): make room, and send SIGHUP"
        )),
    }
    for problem in notices.iter().chain(&state.lost_checks()) {
        tracing::error!("{problem}");
    }
    Ok(Restored { state, notices })
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path)?.take(MAX_FILE_BYTES).read_to_end(&mut content)?;
    Ok(content)
}
