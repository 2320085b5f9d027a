//! Lets a streaming command notice that its stdout was closed.

use std::io;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use tokio::sync::oneshot;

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
