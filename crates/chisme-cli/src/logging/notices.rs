//! Messages of processes that must not wait for a stalled reader of stderr, because they hold a
//! lease or a job.

use std::io;
use std::sync::LazyLock;

use chisme_terminal::{complain, escape_controls};
use tracing::Level;

use super::journal;
use super::log_writer::{FLUSH_TIMEOUT, LogWriter};

/// The queue for stderr. Its thread starts with the first message.
static STDERR: LazyLock<io::Result<LogWriter>> =
    LazyLock::new(|| LogWriter::to("stderr", io::stderr()));

/// Prints a message to stderr without blocking, so that a full pipe cannot delay a lease renewal or
/// the shutdown of a program. It blocks only if the queue's thread could not be started.
pub(crate) fn notice(message: &str) {
    match &*STDERR {
        Ok(stderr) => stderr.send(format!("{}\n", escape_controls(message)).into_bytes()),
        Err(_) => complain(message),
    }
}

/// Like [`notice`], but the journal files the message as a warning.
pub(crate) fn warn(message: &str) {
    notice(&format!("{}{message}", prefix(Level::WARN)));
}

/// Returns what a line must begin with, so that the journal files it at `level`.
pub(crate) fn prefix(level: Level) -> &'static str {
    if journal::has_stderr() { journal::prefix(level) } else { "" }
}

/// Waits up to [`FLUSH_TIMEOUT`] for the queued messages to be printed. Call it before the process
/// exits, or the last messages may be lost.
pub(crate) fn flush_notices() {
    if let Some(Ok(stderr)) = LazyLock::get(&STDERR) {
        stderr.flush(FLUSH_TIMEOUT);
    }
}
