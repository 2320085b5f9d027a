//! Protects long-running commands from a blocked stderr and a closed stdout.

use std::io;
use std::sync::LazyLock;

use chisme_terminal::{complain, escape_controls};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use tokio::sync::oneshot;
use tracing::Level;

use crate::logging::journal;
use crate::logging::log_writer::{FLUSH_TIMEOUT, LogWriter};

/// The queue for stderr. Its thread starts with the first message.
static STDERR: LazyLock<io::Result<LogWriter>> =
    LazyLock::new(|| LogWriter::to("stderr", io::stderr()));

/// Prints a message to stderr without blocking, so that a full pipe cannot delay a lease renewal or
/// the shutdown of a program. It blocks only if the queue's thread could not be started.
pub(super) fn notice(message: &str) {
    match &*STDERR {
        Ok(stderr) => stderr.send(format!("{}\n", escape_controls(message)).into_bytes()),
        Err(_) => complain(message),
    }
}

/// Like [`notice`], but the journal files the message as a warning.
pub(super) fn warn(message: &str) {
    let prefix = if journal::has_stderr() { journal::prefix(Level::WARN) } else { "" };
    notice(&format!("{prefix}{message}"));
}

/// Waits up to [`FLUSH_TIMEOUT`] for the queued messages to be printed. Call it before the process
/// exits, or the last messages may be lost.
pub(crate) fn flush_notices() {
    if let Some(Ok(stderr)) = LazyLock::get(&STDERR) {
        stderr.flush(FLUSH_TIMEOUT);
    }
}

/// Waits until the reader of stdout closes the pipe, so that an idle streaming command can exit.
/// Never completes if a closed pipe cannot be detected.
pub(super) async fn stdout_closed() {
    let (sender, reader_closed) = oneshot::channel();
    // Avoid `spawn_blocking` because runtime shutdown would wait for the blocked task.
    std::thread::spawn(move || {
        let stdout = io::stdout();
        let mut watched = [PollFd::new(&stdout, PollFlags::empty())];
        // No events are requested, because `poll` always reports errors and hang-ups.
        while poll(&mut watched, None) == Err(Errno::INTR) {}
        if watched[0].revents().intersects(PollFlags::ERR | PollFlags::HUP) {
            // Ignore the error because the command may have already finished.
            _ = sender.send(());
        }
    });
    if reader_closed.await.is_err() {
        std::future::pending().await
    }
}
