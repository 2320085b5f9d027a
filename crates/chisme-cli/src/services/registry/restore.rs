//! Restores the desired state before the node starts. Loads the state file, then applies the
//! configuration file on top, just like a reload.

use anyhow::bail;
use chisme_terminal::io_message;

use super::files::{Age, MAX_ABSENCE, StateFiles};
use super::task::log;
use crate::services::desired::change::Change;
use crate::services::desired::saved::Loaded;
use crate::services::desired::state::DesiredState;
use crate::services::desired::step::RunTime;

/// The agent's initial desired state.
#[derive(Debug)]
pub(crate) struct Restored {
    pub(crate) state: DesiredState,
    /// Operator-facing descriptions of anything that could not be restored.
    pub(crate) notices: Vec<String>,
    /// Why the configuration could not be applied on top of the saved state.
    pub(crate) configuration_error: Option<String>,
}

/// Loads the state file and applies the `configuration`.
///
/// # Errors
/// Fails if the file exists but cannot be read, because starting anyway would overwrite it.
pub(crate) fn restore(files: &StateFiles, configuration: Change) -> anyhow::Result<Restored> {
    let path = files.newest();
    let (Loaded { mut state, lost }, age) = match files.read() {
        Ok((Some(file), age)) => (DesiredState::from_file(&file), age),
        Ok((None, age)) => (Loaded::default(), age),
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
    if path != files.path() && files.path().exists() {
        notices.push(format!(
            "the last agent did not save to the data directory: its state in {} replaces {}",
            path.display(),
            files.path().display()
        ));
    }
    match age {
        Age::Current => {}
        Age::Outdated => {
            notices.push(format!(
                "the last agent could not write {}: its latest changes are lost, and all checks must pass again",
                path.display()
            ));
            state.forget_results();
        }
        Age::BeforeReboot => {
            tracing::info!(
                "restoring {} after a reboot: all checks must pass again",
                path.display()
            );
            for id in state.reboot() {
                tracing::info!(
                    "the service {id} is deregistered: its lease has ended with the reboot"
                );
            }
        }
    }
    if age != Age::BeforeReboot && files.is_unattended() {
        tracing::info!("no agent has run for over {MAX_ABSENCE:?}: all checks must pass again");
        state.forget_results();
        state.require_renewals();
    }
    for id in state.end_terms() {
        tracing::info!("the service {id} is deregistered: its leader's term has ended");
    }
    let mut configuration_error = None;
    match state.apply(configuration, RunTime::default()) {
        Ok(applied) => {
            log(applied.state.deregistrations(&state, RunTime::default()));
            state = applied.state;
        }
        Err(refusal) => {
            configuration_error = Some(format!(
                "the configuration was not applied, because it does not fit beside the saved tags and services ({refusal})"
            ));
        }
    }
    for problem in notices.iter().chain(&configuration_error).chain(&state.lost_checks()) {
        tracing::error!("{problem}");
    }
    Ok(Restored { state, notices, configuration_error })
}
