//! The signal that asks a process to leave the cluster and exit.

use crate::platform;

/// Waits for a shutdown signal: Ctrl-C, or SIGTERM from systemd, Docker or Kubernetes.
///
/// On Windows, Ctrl-Break, closing the console and a system shutdown count as well. In a
/// simulated process of `chisme-faults`, the signal is the fault `terminate`.
///
/// Call this once, at the start of `main`, and await the future later. The call installs the
/// handlers. An earlier signal terminates the process without a graceful leave, or is lost if the
/// process is PID 1 in a container.
///
/// Cancel safe if you pin the future and keep it.
///
/// # Panics
/// Panics outside of a tokio runtime.
pub fn shutdown_signal() -> impl Future<Output = ()> + Send + 'static {
    platform::current().shutdown_signal()
}
