//! Linux features that keep an idle node asleep: timerfd and netlink. Each has a portable fallback, which is also used if the
//! kernel refuses the feature.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The shortest time between two comparisons of the host's addresses, and the poll interval without netlink.
const MIN_COMPARE_INTERVAL: Duration = Duration::from_secs(2);

/// The longest time between two comparisons, in case a change comes without a notification.
const MAX_COMPARE_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum number of netlink notifications that are discarded at once.
const MAX_NOTIFICATIONS: usize = 1_024;

/// A timer that wakes the thread once for each deadline.
///
/// tokio's timer wheel wakes it twice for a deadline that is more than 64 ms away, such as the next probe.
#[derive(Debug)]
pub(crate) struct Alarm {
    timerfd: Option<AsyncFd<OwnedFd>>,
    /// The deadline for which the timerfd is armed.
    armed: Option<Instant>,
}

impl Alarm {
    /// Creates a timer. Needs a tokio runtime with I/O enabled.
    pub(crate) fn new() -> Self {
        let timerfd = sys::timerfd().and_then(|fd| register(fd).ok());
        Self { timerfd, armed: None }
    }

    /// Waits until `deadline`. It may return early after a call with another deadline was cancelled. Cancel safe.
    pub(crate) async fn wait(&mut self, deadline: Instant) {
        let Some(timerfd) = &self.timerfd else { return sleep_until(deadline).await };
        if self.armed != Some(deadline) {
            // Whole milliseconds, as in tokio, so that close deadlines share a wake-up. Zero would disarm the timer.
            let nanos = deadline.saturating_duration_since(Instant::now()).as_nanos();
            let millis = u64::try_from(nanos.div_ceil(1_000_000)).unwrap_or(u64::MAX);
            let delay = Duration::from_millis(millis).max(Duration::from_nanos(1));
            if !sys::arm(timerfd.get_ref(), delay) {
                return sleep_until(deadline).await;
            }
            self.armed = Some(deadline);
        }
        // Arming resets the expiration count, so the timerfd needs no read.
        if let Ok(mut ready) = timerfd.readable().await {
            ready.clear_ready();
        }
        self.armed = None;
    }
}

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

/// Registers a file descriptor with the runtime.
#[allow(
    deprecated,
    reason = "the replacement is unsafe, and ownership already keeps the descriptor open"
)]
fn register(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(fd, Interest::READABLE)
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
    use std::time::Duration;

    use rustix::net::netlink::SocketAddrNetlink;
    use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};
    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };

    // The multicast groups of rtnetlink(7).
    const LINK: u32 = 0x1;
    const IPV4_IFADDR: u32 = 0x10;
    const IPV4_ROUTE: u32 = 0x40;
    const IPV4_RULE: u32 = 0x80;
    const IPV6_IFADDR: u32 = 0x100;
    const IPV6_ROUTE: u32 = 0x400;

    pub(super) fn timerfd() -> Option<OwnedFd> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        timerfd_create(TimerfdClockId::Monotonic, flags).ok()
    }

    /// Makes the timer expire once, after `delay`. Returns false if that fails.
    pub(super) fn arm(timerfd: &OwnedFd, delay: Duration) -> bool {
        let Ok(it_value) = Timespec::try_from(delay) else { return false };
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(timerfd, TimerfdTimerFlags::empty(), &once).is_ok()
    }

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
    use std::time::Duration;

    pub(super) const fn timerfd() -> Option<OwnedFd> {
        None
    }

    pub(super) const fn arm(_timerfd: &OwnedFd, _delay: Duration) -> bool {
        false
    }

    pub(super) const fn address_notifications() -> Option<OwnedFd> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn alarm_follows_its_latest_deadline() {
        for mut alarm in [Alarm::new(), Alarm { timerfd: None, armed: None }] {
            let distant = Instant::now() + Duration::from_secs(3_600);
            assert!(timeout(Duration::from_millis(1), alarm.wait(distant)).await.is_err());
            let soon = Instant::now() + Duration::from_millis(20);
            // The second time, the deadline has passed.
            for _ in 0..2 {
                timeout(Duration::from_secs(60), alarm.wait(soon)).await.expect("it expires");
                assert!(Instant::now() >= soon);
            }
        }
    }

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
