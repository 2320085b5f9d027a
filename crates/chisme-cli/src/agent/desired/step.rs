//! The time and the revision at which the desired state handles an input.

use std::ops::{Add, Sub};
use std::time::Duration;

/// How long the agent has run, without the time in which it was frozen.
///
/// The default is the start of the agent, so the leases and TTLs of a loaded state begin anew.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RunTime(Duration);

/// Numbers the versions of the desired state. The default is the version that was loaded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Revision(u64);

/// One input to the desired state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Step {
    pub(super) now: RunTime,
    /// The revision that the state gets if the input changes it.
    pub(super) revision: Revision,
}

impl Add<Duration> for RunTime {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time))
    }
}

impl Sub for RunTime {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Revision {
    pub(super) const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}
