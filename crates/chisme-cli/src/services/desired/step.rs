//! Time and revision types for inputs to the desired state.

use std::ops::{Add, Sub};
use std::time::Duration;

/// The agent's uptime, excluding any time it spent frozen.
///
/// Defaults to zero, so leases and TTLs loaded from the state file get their full duration again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RunTime(Duration);

/// A version number of the desired state. The state loaded at startup has revision zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Revision(u64);

/// The context in which one input is applied to the desired state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Step {
    pub(super) now: RunTime,
    /// The revision to assign if the input changes the state.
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
