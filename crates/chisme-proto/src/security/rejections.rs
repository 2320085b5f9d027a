//! Counts rejected datagrams by source and reports them at a bounded rate.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::Security;
use crate::context::Context;
use crate::{Instant, MAX_REJECTION_SOURCES, Rejection, Usage, Warning};

/// Per-source counts of rejected datagrams, used to throttle `Rejected` events.
#[derive(Debug)]
pub(super) struct Rejections {
    /// Entries of (source, last report time, unreported count). Preallocated, so that
    /// unauthenticated traffic never causes an allocation.
    sources: Vec<(IpAddr, Instant, u64)>,
}

impl Rejections {
    const REPORT_INTERVAL: Duration = Duration::from_secs(10);

    pub(super) fn new() -> Self {
        Self { sources: Vec::with_capacity(MAX_REJECTION_SOURCES) }
    }

    pub(super) fn usage(&self) -> Usage {
        Usage::new("addresses_rejected", self.sources.len(), MAX_REJECTION_SOURCES)
    }

    /// Records a rejection. Returns the count to report if this source is due for a report.
    pub(super) fn note(
        &mut self,
        from: SocketAddr,
        reason: Rejection,
        now: Instant,
    ) -> Option<u64> {
        use Rejection::{NotForUs, OverLimit, Replayed};
        // Don't report rejections that are routinely caused by restarts, join bursts and duplicated
        // packets.
        if matches!(reason, NotForUs | OverLimit | Replayed) {
            return None;
        }
        if let Some((_, last, count)) = self.sources.iter_mut().find(|row| row.0 == from.ip()) {
            *count += 1;
            if now - *last < Self::REPORT_INTERVAL {
                return None;
            }
            *last = now;
            return Some(std::mem::take(count));
        }
        if self.sources.len() == self.sources.capacity() {
            self.sources.retain(|&(_, last, _)| now - last < Self::REPORT_INTERVAL);
        }
        if self.sources.len() == self.sources.capacity() {
            return None;
        }
        self.sources.push((from.ip(), now, 0));
        Some(1)
    }
}

impl Security {
    /// Counts a rejected datagram and reports its source at a bounded rate.
    pub(crate) fn reject(&mut self, from: SocketAddr, reason: Rejection, cx: &mut Context<'_>) {
        cx.counters.reject(reason);
        if let Some(count) = self.rejections.note(from, reason, cx.now) {
            cx.warn(Warning::Rejected { from, reason, count });
        }
    }
}
