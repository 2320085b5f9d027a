//! Detects changes to this host's addresses: through netlink on Linux, and by polling elsewhere or
//! as a fallback.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::system::os::AddressNotifications;

/// The minimum interval between checks for address changes. This is also the poll interval when
/// netlink is unavailable.
const MIN_COMPARE_INTERVAL: Duration = Duration::from_secs(2);

/// The maximum interval between checks for address changes. The periodic check catches changes that
/// trigger no notification.
const MAX_COMPARE_INTERVAL: Duration = Duration::from_secs(60);

/// Signals when this host's addresses or routes may have changed. This saves callers from rereading
/// them needlessly, which takes dozens of system calls.
#[derive(Debug)]
pub struct AddressWatch {
    notifications: Option<AddressNotifications>,
    /// When a possible change was last reported, if ever.
    compared: Option<Instant>,
    /// When to check for notifications again.
    next_check: Instant,
}

impl AddressWatch {
    /// Starts watching. The first check always reports a change, because the addresses may have
    /// changed since the caller read them.
    pub fn start() -> Self {
        let next_check = Instant::now() + MIN_COMPARE_INTERVAL;
        let notifications = AddressNotifications::subscribe().ok();
        Self { notifications, compared: None, next_check }
    }

    /// Returns whether the addresses may have changed. Returns false without a system call if the
    /// last check was less than 2 s ago.
    pub(crate) fn take_change(&mut self) -> bool {
        let now = Instant::now();
        if now < self.next_check {
            return false;
        }
        self.next_check = now + MIN_COMPARE_INTERVAL;
        let is_overdue = self.compared.is_none_or(|at| now - at >= MAX_COMPARE_INTERVAL);
        if !self.take_notification() && !is_overdue {
            return false;
        }
        self.compared = Some(now);
        true
    }

    /// Like `take_change`, but without the rate limit. Without netlink, this is always true.
    pub(crate) fn take_notification(&mut self) -> bool {
        self.notifications.as_ref().is_none_or(AddressNotifications::discard)
    }

    /// Waits until the addresses may have changed. Cancel safe.
    pub async fn changed(&mut self) {
        loop {
            sleep_until(self.next_check).await;
            if self.take_change() {
                return;
            }
            let Some(notifications) = &self.notifications else { continue };
            if let Ok(Err(_)) = timeout(MAX_COMPARE_INTERVAL, notifications.arrived()).await {
                sleep(MIN_COMPARE_INTERVAL).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn addresses_are_polled_without_netlink() {
        let mut watch = AddressWatch { notifications: None, ..AddressWatch::start() };
        for _ in 0..3 {
            let start = Instant::now();
            watch.changed().await;
            assert_eq!(start.elapsed().as_secs(), MIN_COMPARE_INTERVAL.as_secs());
        }
    }
}
