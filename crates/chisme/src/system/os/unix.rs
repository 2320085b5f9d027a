//! Platform code shared by Linux, macOS and the BSDs.

use std::future::pending;
use std::io::{self, ErrorKind};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use socket2::Socket;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The error of a connected UDP socket after an ICMP "port unreachable".
pub(crate) const PORT_UNREACHABLE: ErrorKind = ErrorKind::ConnectionRefused;

/// Returns whether a receive error concerns one datagram or peer, so that the socket can be read again.
pub(crate) fn concerns_one_datagram(error: &io::Error) -> bool {
    use ErrorKind::{ConnectionRefused, ConnectionReset, HostUnreachable, NetworkUnreachable};
    matches!(
        error.kind(),
        ConnectionRefused | ConnectionReset | HostUnreachable | NetworkUnreachable
    )
}

/// Returns whether this error of quinn-udp's socket setup leaves a socket that works without ancillary data.
pub(crate) fn lacks_ancillary_data(_error: &io::Error) -> bool {
    false
}

/// Lets a TCP listener bind a port that connections of an earlier process still occupy.
pub(crate) fn allow_rebinding(listener: &Socket) -> io::Result<()> {
    listener.set_reuse_address(true)
}

/// Returns the time since an arbitrary start, including the time in which the host was suspended.
/// All processes of a host see the same value.
pub fn uptime() -> Duration {
    // On macOS, the monotonic clock counts a suspend, although `std::time::Instant` does not.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const CLOCK: ClockId = ClockId::Monotonic;
    #[cfg(any(target_os = "linux", target_os = "android"))]
    const CLOCK: ClockId = ClockId::Boottime;
    Duration::try_from(clock_gettime(CLOCK)).expect("the clock is not negative")
}

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns the name servers and the search list of the system, in the format of resolv.conf(5).
#[cfg(feature = "dns")]
pub(crate) fn resolv_conf() -> Vec<u8> {
    // The C library treats a missing file like an empty one.
    std::fs::read("/etc/resolv.conf").unwrap_or_default()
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
        // Without a handler, the signal ends the process by itself.
        Err(_) => pending().await,
    }
}
