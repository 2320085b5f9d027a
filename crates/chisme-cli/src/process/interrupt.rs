//! Catches termination signals for commands that must clean up before exiting.

use std::io;

use tokio::signal::unix::{SignalKind, signal};

/// Returns a future that waits for SIGINT, SIGTERM or SIGHUP, and yields the matching exit status.
pub(crate) fn interrupted() -> io::Result<impl Future<Output = u8>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => 128 + 2,
            _ = terminate.recv() => 128 + 15,
            _ = hangup.recv() => 128 + 1,
        }
    })
}
