//! Turns the outcome of a request into the exit status of a command.

use std::process::ExitCode;

use chisme_terminal::UsageError;

use super::connection::ClientError;

/// Why a command that follows the cluster has failed. Its caller can start it again.
pub(super) const AGENT_STOPPED: &str = "the agent has stopped";

/// Returns the exit status of a command that changes something. An invalid change is a usage error.
pub(crate) fn changed(result: Result<(), ClientError>) -> anyhow::Result<ExitCode> {
    match result {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(ClientError::Invalid(why)) => Err(UsageError::new(why).into()),
        Err(error) => Err(error.into()),
    }
}

/// An invalid change is a usage error.
pub(super) fn usage_error(error: ClientError) -> anyhow::Error {
    match error {
        ClientError::Invalid(why) => UsageError::new(why).into(),
        error => error.into(),
    }
}
