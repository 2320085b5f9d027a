//! Per-node state shared by the members in a view: round-trip times, the excess of each
//! candidacy, and the random number generator.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chisme_proto::{Session, Subject};
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

/// The per-node state behind [`Member::rtt`](crate::Member::rtt) and
/// [`select::weighted`](crate::select::weighted).
///
/// Each node has its own context, so a simulated node makes the same choices in each run. Clones
/// share the state.
#[derive(Clone)]
pub(crate) struct NodeContext(Arc<Shared>);

struct Shared {
    /// The last known round-trip time to each member that is up.
    rtts: Mutex<BTreeMap<Session, Duration>>,
    /// The proved number of participants, for each local candidacy whose bound they exceed.
    excesses: Mutex<BTreeMap<Subject, usize>>,
    /// Used only for load balancing, so it need not be cryptographically secure.
    rng: Mutex<Xoshiro256PlusPlus>,
}

impl NodeContext {
    /// Creates an empty context whose random number generator is seeded with `rng_seed`.
    pub(crate) fn new(rng_seed: u64) -> Self {
        let rng = Mutex::new(Xoshiro256PlusPlus::seed_from_u64(rng_seed));
        Self(Arc::new(Shared { rtts: Mutex::default(), excesses: Mutex::default(), rng }))
    }

    pub(crate) fn set_rtt(&self, member: Session, rtt: Duration) {
        lock(&self.0.rtts).insert(member, rtt);
    }

    pub(crate) fn forget_rtt(&self, member: Session) {
        lock(&self.0.rtts).remove(&member);
    }

    pub(crate) fn rtt(&self, member: Session) -> Option<Duration> {
        lock(&self.0.rtts).get(&member).copied()
    }

    pub(crate) fn set_excess(&self, subject: Subject, proved: usize) {
        let mut excesses = lock(&self.0.excesses);
        match proved {
            0 => excesses.remove(&subject),
            _ => excesses.insert(subject, proved),
        };
    }

    /// Returns how many participants are proved to run, or 0 if they are within their bound.
    pub(crate) fn excess(&self, subject: &Subject) -> usize {
        lock(&self.0.excesses).get(subject).copied().unwrap_or(0)
    }

    /// Locks the node's random number generator.
    pub(crate) fn rng(&self) -> MutexGuard<'_, Xoshiro256PlusPlus> {
        lock(&self.0.rng)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// All contexts compare equal, so that round-trip times do not affect `Member` equality.
impl PartialEq for NodeContext {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for NodeContext {}

impl fmt::Debug for NodeContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeContext").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn departed_members_are_removed() {
        let context = NodeContext::new(0);
        let [a, b] = [1, 2].map(Session::from_u64);
        context.set_rtt(a, Duration::from_millis(3));
        context.set_rtt(b, Duration::from_millis(5));
        context.forget_rtt(a);
        assert_eq!((context.rtt(a), context.rtt(b)), (None, Some(Duration::from_millis(5))));
    }
}
