//! Platform code shared by Linux, macOS and the BSDs.

use std::future::pending;
use std::io::{self, ErrorKind};
use std::time::Duration;

use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};
use socket2::Socket;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The error that a connected UDP socket returns after an ICMP "port unreachable".
pub(crate) const PORT_UNREACHABLE: ErrorKind = ErrorKind::ConnectionRefused;

/// Returns whether a receive error affects only one datagram or peer, leaving the socket usable.
pub(crate) fn concerns_one_datagram(error: &io::Error) -> bool {
    use ErrorKind::{ConnectionRefused, ConnectionReset, HostUnreachable, NetworkUnreachable};
    matches!(
        error.kind(),
        ConnectionRefused | ConnectionReset | HostUnreachable | NetworkUnreachable
    )
}

/// Returns whether the process or the system has reached its limit on open files.
pub(crate) fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Returns whether a quinn-udp setup error only means that ancillary data is unavailable. This is
/// never the case on Unix.
pub(crate) fn lacks_ancillary_data(_error: &io::Error) -> bool {
    false
}

/// Lets a TCP listener bind its port while connections from a previous process still linger.
pub(crate) fn allow_rebinding(listener: &Socket) -> io::Result<()> {
    listener.set_reuse_address(true)
}

/// Returns the time since an arbitrary starting point, including time spent suspended. All
/// processes on a host see the same value.
pub fn uptime() -> Duration {
    const CLOCK: ClockId = cfg_select! {
        any(target_os = "linux", target_os = "android") => ClockId::Boottime,
        // On macOS, `CLOCK_MONOTONIC` keeps running during suspend, unlike `std::time::Instant`.
        _ => ClockId::Monotonic,
    };
    Duration::try_from(clock_gettime(CLOCK)).expect("the clock is not negative")
}

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns the system's name servers and search list, in resolv.conf(5) format.
#[cfg(feature = "dns")]
pub(crate) fn resolv_conf() -> Vec<u8> {
    // Treat a missing file as empty, as libc does.
    std::fs::read("/etc/resolv.conf").unwrap_or_default()
}

#[cfg(feature = "dns")]
pub(crate) fn hosts_path() -> std::path::PathBuf {
    "/etc/hosts".into()
}

/// Installs handlers for SIGTERM and SIGINT. The future completes when either signal arrives.
pub(crate) fn shutdown_signal() -> impl Future<Output = ()> + Send + 'static {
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
        // The handler could not be installed. The signal keeps its default action, which terminates
        // the process.
        Err(_) => pending().await,
    }
}
