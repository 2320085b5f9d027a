//! All OS-specific code. No other module in this crate checks the target OS.
//!
//! `--cfg chisme_portable` selects `portable` on Linux, so that tests can run the code that macOS
//! uses.

#[cfg(all(target_os = "linux", not(chisme_portable)))]
mod linux; // optional kernel features: timerfd, netlink, half-open connections
#[cfg(any(not(target_os = "linux"), chisme_portable))]
mod portable; // the same items, which report that the feature is missing
#[cfg(unix)]
mod unix; // signals, uptime, host name, name servers and socket errors
#[cfg(windows)]
mod windows; // the same for Windows

#[cfg(all(target_os = "linux", not(chisme_portable)))]
use linux as kernel;
#[cfg(any(not(target_os = "linux"), chisme_portable))]
use portable as kernel;
#[cfg(unix)]
use unix as family;
#[cfg(windows)]
use windows as family;

pub use family::uptime;
pub(crate) use family::{
    PORT_UNREACHABLE, allow_rebinding, concerns_one_datagram, host_name, is_out_of_descriptors,
    lacks_ancillary_data, shutdown_signal,
};
#[cfg(feature = "dns")]
pub(crate) use family::{hosts_path, resolv_conf};
pub(crate) use kernel::{
    AddressNotifications, KernelTimer, allow_fragments, can_call_system_resolver, delay_acks,
    temporary_addresses,
};

/// Whether the C library takes the answer of the fastest name server instead of the first.
#[cfg(feature = "dns")]
pub(crate) const RESOLVER_RACES_SERVERS: bool = cfg!(target_env = "musl");
