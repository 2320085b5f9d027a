//! Turns the outcome of a request into the exit status of a command.

use std::process::ExitCode;

use chisme_terminal::UsageError;

use super::connection::ClientError;

/// The error reported when the agent stops during a streaming command.
pub(super) const AGENT_STOPPED: &str = "the agent has stopped";

/// Converts the result of a write request into an exit status. An invalid request is a usage error.
pub(crate) fn changed(result: Result<(), ClientError>) -> anyhow::Result<ExitCode> {
    match result {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(ClientError::Invalid(why)) => Err(UsageError::new(why).into()),
        Err(error) => Err(error.into()),
    }
}

/// Maps an invalid request to a usage error, and passes other errors through.
pub(super) fn usage_error(error: ClientError) -> anyhow::Error {
    match error {
        ClientError::Invalid(why) => UsageError::new(why).into(),
        error => error.into(),
    }
}
