//! Kernel features that only Linux has.

use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use quinn_udp::UdpSocketState;
use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::sockopt::{Ipv4PathMtuDiscovery, set_ip_mtu_discover};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, bind, recv, socket_with};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::net::UdpSocket;

/// The maximum number of netlink notifications that are discarded at once.
const MAX_NOTIFICATIONS: usize = 1_024;

/// A one-shot timerfd.
#[derive(Debug)]
pub(crate) struct KernelTimer(AsyncFd<OwnedFd>);

impl KernelTimer {
    /// Needs a tokio runtime with I/O enabled.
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
        // Arming resets the expiration count, so the timerfd needs no read.
        if let Ok(mut ready) = self.0.readable().await {
            ready.clear_ready();
        }
    }
}

/// A netlink socket that reports changes of interfaces, addresses and routes.
#[derive(Debug)]
pub(crate) struct AddressNotifications(OwnedFd);

impl AddressNotifications {
    pub(crate) fn subscribe() -> io::Result<Self> {
        // The multicast groups of rtnetlink(7).
        const LINK: u32 = 0x1;
        const IPV4_IFADDR: u32 = 0x10;
        const IPV4_ROUTE: u32 = 0x40;
        const IPV4_RULE: u32 = 0x80;
        const IPV6_IFADDR: u32 = 0x100;
        const IPV6_ROUTE: u32 = 0x400;

        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        // The default protocol is NETLINK_ROUTE.
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
        let groups = LINK | IPV4_IFADDR | IPV4_ROUTE | IPV4_RULE | IPV6_IFADDR | IPV6_ROUTE;
        bind(&socket, &SocketAddrNetlink::new(0, groups))?;
        Ok(Self(socket))
    }

    /// Empties the socket. Returns whether it had a notification, or has lost some.
    pub(crate) fn discard(&self) -> bool {
        for count in 0..MAX_NOTIFICATIONS {
            // The kernel drops the part of a message that does not fit.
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

/// The queue of ICMP errors of a UDP socket.
pub(crate) struct IcmpErrors<'a> {
    socket: &'a UdpSocket,
    state: UdpSocketState,
}

impl<'a> IcmpErrors<'a> {
    /// Makes the kernel queue the errors of datagrams that are sent from now on.
    pub(crate) fn enable(socket: &'a UdpSocket) -> io::Result<Self> {
        let state = UdpSocketState::new(socket.into())?;
        state.enable_transport_errors(socket.into())?;
        Ok(Self { socket, state })
    }

    /// Returns the host that has sent the next error, if there is one.
    pub(crate) fn next_sender(&self) -> io::Result<Option<IpAddr>> {
        let Some(error) = self.state.recv_transport_error(self.socket.into())? else {
            return Ok(None);
        };
        Ok(error.addr.map(|sender| sender.ip()))
    }
}

/// Lets routers fragment IPv4 datagrams that are too long for the next link. Otherwise routers drop them, and firewalls often
/// drop the ICMP message that says so. IPv6 needs no such setting: each link takes our longest datagram.
pub(crate) fn allow_fragments(socket: &SockRef<'_>) {
    // On usual networks, nothing depends on it.
    _ = set_ip_mtu_discover(&**socket, Ipv4PathMtuDiscovery::DONT);
}

/// Returns the IPv6 addresses that the kernel of this host changes from time to time, or may not use.
pub(crate) fn temporary_addresses() -> Vec<IpAddr> {
    /// Temporary, deprecated, tentative or duplicate, as in `linux/if_addr.h`.
    const UNSTABLE_FLAGS: u8 = 0x01 | 0x20 | 0x40 | 0x08;
    let mut found = Vec::new();
    // Not /proc/net, which systemd hides with ProcSubset=pid.
    let list = std::fs::read_to_string("/proc/self/net/if_inet6").unwrap_or_default();
    for line in list.lines() {
        // The address, the index of its interface, the prefix, the scope and the flags, all in hexadecimal digits.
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

/// Returns false if the call could crash: a static glibc cannot safely load a module of another glibc version.
pub(crate) fn can_call_system_resolver() -> bool {
    if !cfg!(all(target_env = "gnu", target_feature = "crt-static")) {
        return true;
    }
    !needs_modules(&std::fs::read_to_string("/etc/nsswitch.conf").unwrap_or_default())
}

/// Returns whether the text of nsswitch.conf names a service for hosts that glibc has not built in.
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
