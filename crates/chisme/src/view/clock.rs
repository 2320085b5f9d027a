//! The clock of a node. It converts the times in members and events to wall-clock time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use chisme_proto::{Instant, MemberView};

use super::context::NodeContext;
use super::member::Member;
use crate::platform::Platform;

/// Converts the time of the state machine, which starts with the driver, to the time of day.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    platform: Arc<dyn Platform>,
    /// The uptime of the host at the start.
    start: Duration,
    start_of_day: SystemTime,
    /// The round-trip times and random numbers of the members in the view.
    pub(crate) context: NodeContext,
    /// When the node last heard another one, in nanoseconds after the start. 0 if never.
    heard: Arc<AtomicU64>,
}

impl Clock {
    pub(crate) fn start(platform: Arc<dyn Platform>, context: NodeContext) -> Self {
        let (start, start_of_day) = (platform.uptime(), platform.time_of_day());
        Self { platform, start, start_of_day, context, heard: Arc::default() }
    }

    pub(crate) fn now(&self) -> Instant {
        let elapsed = self.platform.uptime().saturating_sub(self.start);
        Instant::from_nanos(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX))
    }

    pub(crate) fn set_heard(&self, at: Option<Instant>) {
        self.heard.store(at.map_or(0, Instant::as_nanos), Ordering::Relaxed);
    }

    /// Returns when the node last heard another one.
    pub(crate) fn last_heard(&self) -> Option<Instant> {
        let at = self.heard.load(Ordering::Relaxed);
        (at > 0).then(|| Instant::from_nanos(at))
    }

    /// Converts `at` for the timers of the node's runtime.
    pub(crate) fn to_tokio(&self, at: Instant) -> tokio::time::Instant {
        let wait = at - self.now();
        (self.platform.now() + wait).into()
    }

    pub(crate) fn time_of_day(&self, at: Instant) -> SystemTime {
        self.start_of_day + Duration::from_nanos(at.as_nanos())
    }

    pub(crate) fn member(&self, view: MemberView) -> Member {
        let since = self.time_of_day(view.since);
        Member::new(view, since, &self.context)
    }
}
