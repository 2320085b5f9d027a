//! The signals that ask a process to end.

use std::future::pending;
use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Waits until this process is asked to end: by SIGTERM, as systemd, Docker and Kubernetes do, or by Ctrl-C.
///
/// Call it once, at the start of `main`, and await what it returns later. Signals count from the call on. One that comes earlier
/// ends the process without a leave, and is lost if this is process 1 of a container. Cancel safe if you pin the future and keep it.
///
/// # Panics
/// Panics outside of a tokio runtime.
pub fn shutdown_signal() -> impl Future<Output = ()> + Send + 'static {
    let terminate = signal(SignalKind::terminate());
    let interrupt = signal(SignalKind::interrupt());
    async {
        tokio::select! {
            () = next(terminate) => {}
            () = next(interrupt) => {}
        }
    }
}

async fn next(signal: io::Result<Signal>) {
    match signal {
        Ok(mut signal) => _ = signal.recv().await,
        // Without a handler, the signal ends the process by itself.
        Err(_) => pending().await,
    }
}
