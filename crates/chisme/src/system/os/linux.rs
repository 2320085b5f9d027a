//! Linux-only kernel features.

use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::sockopt::{Ipv4PathMtuDiscovery, set_ip_mtu_discover, set_tcp_quickack};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, bind, recv, socket_with};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The maximum number of netlink notifications to discard per call.
const MAX_NOTIFICATIONS: usize = 1_024;

/// A one-shot timerfd.
#[derive(Debug)]
pub(crate) struct KernelTimer(AsyncFd<OwnedFd>);

impl KernelTimer {
    /// Creates a disarmed timer. Requires a tokio runtime with I/O enabled.
    pub(crate) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        Ok(Self(register(timerfd_create(TimerfdClockId::Monotonic, flags)?)?))
    }

    /// Makes the timer expire once, after `delay`. A delay of zero disarms it.
    pub(crate) fn arm(&self, delay: Duration) -> io::Result<()> {
        let it_value = Timespec::try_from(delay).map_err(io::Error::other)?;
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }

    /// Waits until the timer expires. Cancel safe.
    pub(crate) async fn expired(&self) {
        // There is no need to read the timerfd, because re-arming resets its expiration count.
        if let Ok(mut ready) = self.0.readable().await {
            ready.clear_ready();
        }
    }
}

/// A netlink socket that reports interface, address and route changes.
#[derive(Debug)]
pub(crate) struct AddressNotifications(OwnedFd);

impl AddressNotifications {
    pub(crate) fn subscribe() -> io::Result<Self> {
        // Multicast groups from rtnetlink(7).
        const LINK: u32 = 0x1;
        const IPV4_IFADDR: u32 = 0x10;
        const IPV4_ROUTE: u32 = 0x40;
        const IPV4_RULE: u32 = 0x80;
        const IPV6_IFADDR: u32 = 0x100;
        const IPV6_ROUTE: u32 = 0x400;

        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        // `None` selects the default protocol, NETLINK_ROUTE.
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
        let groups = LINK | IPV4_IFADDR | IPV4_ROUTE | IPV4_RULE | IPV6_IFADDR | IPV6_ROUTE;
        bind(&socket, &SocketAddrNetlink::new(0, groups))?;
        Ok(Self(socket))
    }

    /// Drains the socket. Returns whether any notifications were queued or lost to overflow.
    pub(crate) fn discard(&self) -> bool {
        for count in 0..MAX_NOTIFICATIONS {
            // A one-byte buffer is enough, because the kernel discards the rest of the message.
            if recv(&self.0, &mut [0; 1], RecvFlags::DONTWAIT) == Err(Errno::AGAIN) {
                return count > 0;
            }
        }
        true
    }

    /// Waits until a notification has arrived. Cancel safe.
    pub(crate) async fn arrived(&self) -> io::Result<()> {
        register(self.0.try_clone()?)?.readable().await.map(drop)
    }
}

/// Makes the kernel hold back the last ACK of the handshake.
pub(crate) fn delay_acks(socket: &SockRef<'_>) {
    // Best effort: the probe still works if its handshake completes.
    _ = set_tcp_quickack(&**socket, false);
}

/// Lets routers fragment IPv4 datagrams that exceed the next link's MTU.
///
/// Otherwise routers drop such datagrams, and firewalls often block the resulting ICMP error. IPv6
/// needs no equivalent, because our largest datagram fits its minimum MTU.
pub(crate) fn allow_fragments(socket: &SockRef<'_>) {
    // Ignore errors, because most networks never need to fragment our datagrams.
    _ = set_ip_mtu_discover(&**socket, Ipv4PathMtuDiscovery::DONT);
}

/// Returns this host's IPv6 addresses that are short-lived or unusable.
pub(crate) fn temporary_addresses() -> Vec<IpAddr> {
    /// The temporary, deprecated, tentative and DAD-failed flags from `linux/if_addr.h`.
    const UNSTABLE_FLAGS: u8 = 0x01 | 0x20 | 0x40 | 0x08;
    let mut found = Vec::new();
    // Use `/proc/self/net`, because systemd's `ProcSubset=pid` hides `/proc/net`.
    let list = std::fs::read_to_string("/proc/self/net/if_inet6").unwrap_or_default();
    for line in list.lines() {
        // The columns are address, interface index, prefix length, scope and flags (all in hex),
        // followed by the interface name.
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [ip, _, _, _, flags, _] = fields[..] else { continue };
        let Ok(ip) = u128::from_str_radix(ip, 16) else { continue };
        let Ok(flags) = u8::from_str_radix(flags, 16) else { continue };
        if flags & UNSTABLE_FLAGS != 0 {
            found.push(IpAddr::V6(Ipv6Addr::from_bits(ip)));
        }
    }
    found
}

/// Returns whether it is safe to call the system resolver. A statically linked glibc can crash when
/// it loads an NSS module from another glibc version.
pub(crate) fn can_call_system_resolver() -> bool {
    if !cfg!(all(target_env = "gnu", target_feature = "crt-static")) {
        return true;
    }
    !needs_modules(&std::fs::read_to_string("/etc/nsswitch.conf").unwrap_or_default())
}

/// Returns whether the `hosts` line of nsswitch.conf lists a service that is not built into glibc.
fn needs_modules(nsswitch: &str) -> bool {
    for line in nsswitch.lines() {
        let line = line.split('#').next().unwrap_or_default();
        if let Some(services) = line.trim_start().strip_prefix("hosts:") {
            return services.split_whitespace().any(|word| !matches!(word, "files" | "dns"));
        }
    }
    false
}

/// Registers a file descriptor with the runtime.
#[allow(
    deprecated,
    reason = "the replacement is unsafe, and ownership already keeps the descriptor open"
)]
fn register(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(fd, Interest::READABLE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_and_dns_are_built_in() {
        assert!(!needs_modules(""));
        assert!(!needs_modules("passwd: systemd\nhosts:  files dns # mdns\n"));
        assert!(needs_modules("hosts: files mdns4_minimal [NOTFOUND=return] dns\n"));
    }
}
