//! The node's clock, which converts timestamps in members and events to wall-clock time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use chisme_proto::{Instant, MemberView};

use super::context::NodeContext;
use super::member::Member;
use crate::platform::Platform;

/// Converts between the state machine's time, which counts from driver startup, and the host's
/// clocks.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    pub(crate) platform: Arc<dyn Platform>,
    /// The host's uptime at driver startup.
    start: Duration,
    wall_clock_start: SystemTime,
    /// The round-trip times and random number generator shared by all members in the view.
    pub(crate) context: NodeContext,
    /// When the node last heard from a peer, in nanoseconds since startup, or 0 if it never has.
    heard: Arc<AtomicU64>,
}

impl Clock {
    pub(crate) fn start(platform: Arc<dyn Platform>, context: NodeContext) -> Self {
        let start = platform.uptime();
        let wall_clock_start = platform.time_of_day();
        Self { platform, start, wall_clock_start, context, heard: Arc::default() }
    }

    pub(crate) fn now(&self) -> Instant {
        let elapsed = self.platform.uptime().saturating_sub(self.start);
        Instant::from_nanos(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX))
    }

    pub(crate) fn set_heard(&self, at: Option<Instant>) {
        self.heard.store(at.map_or(0, Instant::as_nanos), Ordering::Relaxed);
    }

    /// Returns the time at which the node last heard from a peer, or `None` if it never has.
    pub(crate) fn last_heard(&self) -> Option<Instant> {
        let at = self.heard.load(Ordering::Relaxed);
        (at > 0).then(|| Instant::from_nanos(at))
    }

    /// Converts `at` to a deadline for tokio's timers.
    pub(crate) fn to_tokio(&self, at: Instant) -> tokio::time::Instant {
        let wait = at - self.now();
        (self.platform.now() + wait).into()
    }

    /// Reads the wall clock, which may have been adjusted since the node started.
    pub(crate) fn wall_clock(&self) -> SystemTime {
        self.platform.time_of_day()
    }

    pub(crate) fn time_of_day(&self, at: Instant) -> SystemTime {
        self.wall_clock_start + Duration::from_nanos(at.as_nanos())
    }

    pub(crate) fn member(&self, view: MemberView) -> Member {
        let since = self.time_of_day(view.since);
        Member::new(view, since, &self.context)
    }
}
