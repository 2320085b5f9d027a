//! MTU discovery: falls back to shorter datagrams if long ones are lost, and tries long ones again later.
//!
//! Some paths, such as tunnels, drop long datagrams silently. One length holds for all members. protocol.md has the rule
//! under "Gossip and anti-entropy".

use std::time::Duration;

use crate::Instant;
use crate::context::MtuSignal;
use crate::wire::envelope::{MAX_DATAGRAM, MIN_DATAGRAM};

/// The datagram lengths to which a node falls back, one after the other.
const FALLBACK_LENGTHS: [usize; 2] = [1_000, MIN_DATAGRAM];

/// A requested page counts as lost after this time.
const PAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// The node falls back if it loses so many pages within the window.
const LOST_PAGES_THRESHOLD: u32 = 4;
const LOST_PAGES_WINDOW: Duration = Duration::from_secs(10);

/// For so long after a long datagram has arrived, lost pages do not add up.
const LONG_DATAGRAM_WINDOW: Duration = Duration::from_secs(2);

/// How long a fallback lasts.
const FALLBACK_DURATION: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(crate) struct MtuDiscovery {
    /// The length of the longest datagrams that seem to arrive. `Node` applies it for all components.
    pub(crate) mtu: usize,
    lowered_at: Instant,
    /// When a datagram last arrived that was longer than the next fallback.
    long_received_at: Instant,
    /// When this node requested a page that has not arrived yet.
    page_requested_at: Option<Instant>,
    /// How many pages were lost, and since when.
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

    /// Notes that a valid datagram of `len` bytes has arrived, while the MTU `in_use` applies.
    pub(crate) fn on_datagram(&mut self, len: usize, in_use: usize, now: Instant) {
        if fallback(in_use).is_some_and(|shorter| len > shorter) {
            self.long_received_at = now;
        }
    }

    /// Notes what anti-entropy has observed, while the MTU `in_use` applies.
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

    /// Counts a lost page. Falls back if that happens repeatedly within seconds, and no long datagram arrives at all.
    fn page_lost(&mut self, in_use: usize, now: Instant) {
        self.page_requested_at = None;
        let Some(shorter) = fallback(in_use) else { return };
        // Pages of several members may have mixed.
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
