//! The signals that ask a process to shut down.

use super::os;

/// Waits until this process is asked to shut down: by Ctrl-C, or by SIGTERM from systemd, Docker or Kubernetes. On Windows,
/// Ctrl-Break, a closed console and a system shutdown count as well.
///
/// Call it once, at the start of `main`, and await the future later. Signals count from the call on. An earlier signal
/// ends the process without a leave, and is lost if this is process 1 of a container. Cancel safe if you pin the future and keep it.
///
/// # Panics
/// Panics outside of a tokio runtime.
pub fn shutdown_signal() -> impl Future<Output = ()> + Send + 'static {
    os::shutdown_signal()
}
