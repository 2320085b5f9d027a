//! The round-trip times that a driver measures and [`Member::rtt`](crate::Member::rtt) returns.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chisme_proto::Session;

/// The last known round-trip time to each member that is up. All clones share the same data.
#[derive(Clone, Default)]
pub struct RoundTrips(Arc<Mutex<BTreeMap<Session, Duration>>>);

impl RoundTrips {
    /// Sets the round trip to a member.
    pub fn set(&self, member: Session, rtt: Duration) {
        self.known().insert(member, rtt);
    }

    /// Returns the last round trip to a member.
    pub fn of(&self, member: Session) -> Option<Duration> {
        self.known().get(&member).copied()
    }

    /// Removes the value of a member.
    pub fn forget(&self, member: Session) {
        self.known().remove(&member);
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<Session, Duration>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Always equal, so that two values of a member compare equal although the round-trip time has
/// changed.
impl PartialEq for RoundTrips {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RoundTrips {}

impl fmt::Debug for RoundTrips {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} known", self.known().len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn departed_members_are_removed() {
        let rtts = RoundTrips::default();
        let [a, b] = [1, 2].map(Session::from_u64);
        rtts.set(a, Duration::from_millis(3));
        rtts.set(b, Duration::from_millis(5));
        rtts.forget(a);
        assert_eq!((rtts.of(a), rtts.of(b)), (None, Some(Duration::from_millis(5))));
    }
}
