//! MTU discovery: falls back to smaller datagrams when large ones are lost, and retries the full
//! size later.
//!
//! Some paths, such as tunnels, silently drop large datagrams. A node uses a single MTU for all
//! members. See protocol.md, "Gossip and anti-entropy".

use std::time::Duration;

use crate::Instant;
use crate::context::MtuSignal;
use crate::wire::envelope::{MAX_DATAGRAM, MIN_DATAGRAM};

/// The fallback datagram sizes, in the order they are tried.
const FALLBACK_LENGTHS: [usize; 2] = [1_000, MIN_DATAGRAM];

/// How long to wait for a requested anti-entropy page before counting it as lost.
const PAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// The MTU is lowered once this many pages have been lost within `LOST_PAGES_WINDOW`.
const LOST_PAGES_THRESHOLD: u32 = 4;
const LOST_PAGES_WINDOW: Duration = Duration::from_secs(10);

/// Lost pages do not lower the MTU if a large datagram has arrived within this period.
const LONG_DATAGRAM_WINDOW: Duration = Duration::from_secs(2);

/// How long to use a reduced MTU before retrying the full size.
const FALLBACK_DURATION: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(crate) struct MtuDiscovery {
    /// The current MTU estimate, which `Node` passes on to the other components.
    pub(crate) mtu: usize,
    lowered_at: Instant,
    /// When a datagram larger than the next fallback size last arrived.
    long_received_at: Instant,
    /// When the outstanding page request was sent, if there is one.
    page_requested_at: Option<Instant>,
    /// The number of pages lost since `lost_since`.
    lost_pages: u32,
    lost_since: Instant,
}

impl MtuDiscovery {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            mtu: MAX_DATAGRAM,
            lowered_at: now,
            long_received_at: now,
            page_requested_at: None,
            lost_pages: 0,
            lost_since: now,
        }
    }

    /// Records the arrival of a valid datagram of `len` bytes. `in_use` is the current MTU.
    pub(crate) fn on_datagram(&mut self, len: usize, in_use: usize, now: Instant) {
        if fallback(in_use).is_some_and(|shorter| len > shorter) {
            self.long_received_at = now;
        }
    }

    /// Handles a signal from anti-entropy. `in_use` is the current MTU.
    pub(crate) fn on_signal(&mut self, signal: MtuSignal, in_use: usize, now: Instant) {
        match signal {
            MtuSignal::RoundStarted => {
                if now.saturating_since(self.lowered_at) >= FALLBACK_DURATION {
                    self.mtu = MAX_DATAGRAM;
                }
            }
            MtuSignal::PageRequested => {
                if let Some(requested_at) = self.page_requested_at
                    && now.saturating_since(requested_at) >= PAGE_TIMEOUT
                {
                    self.page_lost(in_use, now);
                }
                self.page_requested_at.get_or_insert(now);
            }
            MtuSignal::PageReceived => self.page_requested_at = None,
            MtuSignal::PageLost => self.page_lost(in_use, now),
        }
    }

    /// Counts a lost page. Lowers the MTU if several pages have been lost while no large datagrams
    /// were arriving.
    fn page_lost(&mut self, in_use: usize, now: Instant) {
        self.page_requested_at = None;
        let Some(shorter) = fallback(in_use) else { return };
        // Reset the count if large datagrams are still arriving, since the MTU cannot be the cause.
        // Pages can appear lost merely because several members' pages were interleaved.
        let receives_long = now.saturating_since(self.long_received_at) < LONG_DATAGRAM_WINDOW;
        let is_old = now.saturating_since(self.lost_since) >= LOST_PAGES_WINDOW;
        if is_old || receives_long {
            self.lost_pages = 0;
            self.lost_since = now;
        }
        self.lost_pages += 1;
        if self.lost_pages < LOST_PAGES_THRESHOLD {
            return;
        }
        self.lost_pages = 0;
        self.lowered_at = now;
        tracing::warn!(
            bytes = shorter,
            "long datagrams do not arrive; this node uses shorter ones"
        );
        self.mtu = shorter;
    }
}

/// Returns the next length to try if datagrams of `mtu` bytes do not arrive.
fn fallback(mtu: usize) -> Option<usize> {
    FALLBACK_LENGTHS.into_iter().find(|len| *len < mtu)
}
