//! Protects long-running commands from a blocked stderr and a closed stdout.

use std::io;
use std::sync::LazyLock;
use std::sync::mpsc::{SyncSender, sync_channel};

use chisme_terminal::complain;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use tokio::sync::oneshot;
use tracing::Level;

use crate::logging::journal;

/// The capacity of the message queue. Messages are dropped when the queue is full.
const MAX_WAITING: usize = 64;

static MESSAGES: LazyLock<SyncSender<String>> = LazyLock::new(|| {
    let (sender, messages) = sync_channel::<String>(MAX_WAITING);
    std::thread::spawn(move || {
        for message in messages {
            complain(&message);
        }
    });
    sender
});

/// Prints a message to stderr without blocking, so that a full pipe cannot delay a lease renewal or
/// the shutdown of a program.
pub(super) fn notice(message: &str) {
    _ = MESSAGES.try_send(message.to_owned());
}

/// Like [`notice`], but the journal files the message as a warning.
pub(super) fn warn(message: &str) {
    let prefix = if journal::has_stderr() { journal::prefix(Level::WARN) } else { "" };
    notice(&format!("{prefix}{message}"));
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
