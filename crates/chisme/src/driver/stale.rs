//! Recognises datagrams that have waited in the socket while the process was paused.
//!
//! Receive timestamps use the time of day, which may be wrong, and some systems have none. So the
//! filter applies only briefly, after the monotonic clock has shown a long gap between two reads.

use std::time::{Duration, Instant};

use chisme_proto::MAX_DATAGRAM_AGE;

/// How often an idle node reads its socket, so that a longer gap can only be a pause.
const MAX_IDLE_TIME: Duration = Duration::from_secs(2);

/// How long the filter applies at least. It cannot end at the first empty read, because tokio
/// reports a socket as empty until its reactor has run.
const CATCH_UP_TIME: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct StaleFilter {
    last_read: Option<Instant>,
    /// When the latest pause ended, while the filter applies.
    resumed: Option<Instant>,
}

impl StaleFilter {
    /// Returns when the driver must read its socket again.
    pub(super) fn due(&self) -> Option<Instant> {
        Some(self.last_read? + MAX_IDLE_TIME)
    }

    /// Ends the filter if its time is over. Call this before each batch of reads, so that even a
    /// slow process filters its whole backlog.
    pub(super) fn begin_batch(&mut self, now: Instant) {
        self.resumed.take_if(|resumed| now - *resumed >= CATCH_UP_TIME);
    }

    /// Notes an attempt to read, whether or not it has returned a datagram.
    pub(super) fn note_read(&mut self, now: Instant) {
        if self.last_read.replace(now).is_some_and(|last| now - last > MAX_DATAGRAM_AGE) {
            self.resumed = Some(now);
        }
    }

    /// Returns whether the datagram just read is stale. One of unknown age may be as old as the
    /// pause.
    pub(super) fn is_stale(&self, age: Option<Duration>) -> bool {
        self.resumed.is_some() && age.is_none_or(|age| age > MAX_DATAGRAM_AGE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_and_undated_datagrams_are_stale_only_right_after_a_pause() {
        let start = Instant::now();
        let mut filter = StaleFilter::default();
        for (millis, drops) in
            [(0, false), (3_000, false), (6_001, true), (6_250, true), (6_251, false)]
        {
            let now = start + Duration::from_millis(millis);
            filter.begin_batch(now);
            filter.note_read(now);
            assert_eq!(filter.is_stale(None), drops, "{millis}");
            assert_eq!(filter.is_stale(Some(Duration::from_millis(3_001))), drops, "{millis}");
            assert!(!filter.is_stale(Some(MAX_DATAGRAM_AGE)), "{millis}");
        }
    }
}
