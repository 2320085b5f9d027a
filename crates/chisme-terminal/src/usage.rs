//! Usage errors (exit status 2), and the conversion of errors to messages and exit statuses.

use std::process::ExitCode;

use crate::complain_lines;

/// The exit status for usage errors, matching clap's.
const EXIT_USAGE: u8 = 2;

/// An invalid flag, variable, key, name or file. The message quotes the input and states what is
/// allowed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(String);

impl UsageError {
    /// Creates a usage error with the given message.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}

/// Formats an I/O error without the `(os error N)` suffix.
pub fn io_message(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or(&text).to_owned()
}

/// Formats an error and its chain of causes on one line.
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        // Skip a cause if its message already appears in the text of an outer error.
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        cause = error.source();
    }
    text
}

/// Converts a command's result to an exit status, printing any error to stderr. A usage error gives
/// status 2; any other error gives 1.
pub fn exit_code(ended: anyhow::Result<ExitCode>) -> ExitCode {
    match ended {
        Ok(code) => code,
        Err(error) => {
            let (message, code) = describe_failure(&error);
            complain_lines(&message);
            code
        }
    }
}

/// Returns the message and the exit status that [`exit_code`] gives for `error`.
pub fn describe_failure(error: &anyhow::Error) -> (String, ExitCode) {
    let message = format!("error: {}", with_causes(error.as_ref()));
    if error.chain().any(|cause| cause.is::<UsageError>()) {
        return (message, ExitCode::from(EXIT_USAGE));
    }
    (message, ExitCode::FAILURE)
}
