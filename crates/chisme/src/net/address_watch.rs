//! Notices when the addresses of this host change: through netlink on Linux, and by polling where that is not available.

use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::system::descriptor::register;

/// The shortest time between two comparisons of the host's addresses, and the poll interval without netlink.
const MIN_COMPARE_INTERVAL: Duration = Duration::from_secs(2);

/// The longest time between two comparisons, in case a change comes without a notification.
const MAX_COMPARE_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum number of netlink notifications that are discarded at once.
const MAX_NOTIFICATIONS: usize = 1_024;

/// Signals when the addresses or routes of this host may have changed. Reading them takes dozens of system calls.
#[derive(Debug)]
pub struct AddressWatch {
    netlink: Option<OwnedFd>,
    /// When the caller was last told to compare the addresses. None before the first time.
    compared: Option<Instant>,
    /// When to check for notifications again.
    next_check: Instant,
}

impl AddressWatch {
    /// Starts to watch. The first result reports a change, because the caller has read the addresses before.
    pub fn start() -> Self {
        let next_check = Instant::now() + MIN_COMPARE_INTERVAL;
        Self { netlink: sys::address_notifications(), compared: None, next_check }
    }

    /// Returns whether to compare the addresses now. Makes no system call if the last check was less than 2 s ago.
    pub(crate) fn take_change(&mut self) -> bool {
        let now = Instant::now();
        if now < self.next_check {
            return false;
        }
        self.next_check = now + MIN_COMPARE_INTERVAL;
        let is_overdue = self.compared.is_none_or(|at| now - at >= MAX_COMPARE_INTERVAL);
        let is_notified = self.netlink.as_ref().is_none_or(discard_notifications);
        if !is_notified && !is_overdue {
            return false;
        }
        self.compared = Some(now);
        true
    }

    /// Waits until the addresses should be compared. Cancel safe.
    pub async fn changed(&mut self) {
        loop {
            sleep_until(self.next_check).await;
            if self.take_change() {
                return;
            }
            let Some(netlink) = &self.netlink else { continue };
            match netlink.try_clone().and_then(register) {
                Ok(netlink) => _ = timeout(MAX_COMPARE_INTERVAL, netlink.readable()).await,
                Err(_) => sleep(MIN_COMPARE_INTERVAL).await,
            }
        }
    }
}

/// Empties the socket. Returns whether it had a notification, or has lost some.
fn discard_notifications(netlink: &OwnedFd) -> bool {
    for count in 0..MAX_NOTIFICATIONS {
        // The kernel drops the part of a message that does not fit.
        if recv(netlink, &mut [0; 1], RecvFlags::DONTWAIT) == Err(Errno::AGAIN) {
            return count > 0;
        }
    }
    true
}

#[cfg(target_os = "linux")]
mod sys {
    use std::os::fd::OwnedFd;

    use rustix::net::netlink::SocketAddrNetlink;
    use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};

    // The multicast groups of rtnetlink(7).
    const LINK: u32 = 0x1;
    const IPV4_IFADDR: u32 = 0x10;
    const IPV4_ROUTE: u32 = 0x40;
    const IPV4_RULE: u32 = 0x80;
    const IPV6_IFADDR: u32 = 0x100;
    const IPV6_ROUTE: u32 = 0x400;

    pub(super) fn address_notifications() -> Option<OwnedFd> {
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        // The default protocol is NETLINK_ROUTE.
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None).ok()?;
        let groups = LINK | IPV4_IFADDR | IPV4_ROUTE | IPV4_RULE | IPV6_IFADDR | IPV6_ROUTE;
        bind(&socket, &SocketAddrNetlink::new(0, groups)).ok()?;
        Some(socket)
    }
}

#[cfg(not(target_os = "linux"))]
mod sys {
    use std::os::fd::OwnedFd;

    pub(super) const fn address_notifications() -> Option<OwnedFd> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn addresses_are_polled_without_netlink() {
        let mut watch = AddressWatch { netlink: None, ..AddressWatch::start() };
        for _ in 0..3 {
            let start = Instant::now();
            watch.changed().await;
            assert_eq!(start.elapsed().as_secs(), MIN_COMPARE_INTERVAL.as_secs());
        }
    }
}
