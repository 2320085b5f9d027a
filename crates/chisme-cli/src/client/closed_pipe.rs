//! Detects that the reader of stdout has closed the pipe.

use std::io;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use tokio::sync::oneshot;

/// Waits until the reader of stdout closes the pipe, for a command that may write nothing for a
/// long time. Never returns if that cannot be detected.
pub(super) async fn stdout_closed() {
    let (sender, reader_closed) = oneshot::channel();
    // Not a blocking thread of the runtime: the runtime would wait for it when the command ends.
    std::thread::spawn(move || {
        let stdout = io::stdout();
        let mut watched = [PollFd::new(&stdout, PollFlags::empty())];
        // No events are requested, because `poll` always reports errors and hang-ups.
        while poll(&mut watched, None) == Err(Errno::INTR) {}
        if watched[0].revents().intersects(PollFlags::ERR | PollFlags::HUP) {
            // The command may have ended already.
            _ = sender.send(());
        }
    });
    if reader_closed.await.is_err() {
        std::future::pending().await
    }
}
