//! The timer that wakes the driver for the node's timeouts.

use chisme_proto::Instant;

use crate::system::alarm::Alarm;
use crate::view::clock::Clock;

pub(super) struct Timer {
    alarm: Alarm,
    /// The node's next timeout, and its conversion to the tokio clock.
    converted: Option<(Instant, tokio::time::Instant)>,
}

impl Timer {
    pub(super) const fn new(alarm: Alarm) -> Self {
        Self { alarm, converted: None }
    }

    /// Converts the node's next timeout to the tokio clock. The result is cached, because rearming
    /// the alarm with a slightly different deadline costs a system call.
    pub(super) fn convert(
        &mut self,
        due: Option<Instant>,
        clock: &Clock,
    ) -> Option<tokio::time::Instant> {
        let due = due?;
        if let Some((known, converted)) = self.converted
            && known == due
            && clock.platform.now() < converted.into_std()
        {
            return Some(converted);
        }
        let converted = clock.to_tokio(due);
        self.converted = Some((due, converted));
        Some(converted)
    }

    /// Waits until `due`, or forever if it is `None`. Cancel safe.
    pub(super) async fn wait(&mut self, due: Option<tokio::time::Instant>) {
        match due {
            Some(due) => self.alarm.wait(due).await,
            None => std::future::pending().await,
        }
    }
}
