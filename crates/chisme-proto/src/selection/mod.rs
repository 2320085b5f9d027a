//! Decides which instances of a service get requests. [`select`] is a pure function, and the
//! library, the agent and the simulator all use its answer.
//!
//! The book explains the rule under "Which instances get requests". All times in this module are
//! durations since an origin that the caller chooses.

mod offer; // what is known about one instance
#[cfg(test)]
mod tests;
mod viewpoint; // the calling node's state, and for how long it remembers departed members

use std::fmt;
use std::time::Duration;

pub use offer::{Departure, DepartureKind, Offer};
pub use viewpoint::{Isolation, Presence, Retention, Viewpoint};

/// Why an instance gets no requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reason {
    /// Its member has departed, and the instance is no longer listed at all.
    Gone,
    /// Its member is down. The instance is still listed, as failing.
    Down,
    /// Its status is neither `running` nor `warning`.
    NotRunning,
    /// Its weight is 0.
    NoWeight,
    /// It has a loopback address on another host.
    OutOfReach,
    /// It is only part of an isolated node's last view, and another instance is available.
    LastView,
    /// Its agent may be restarting, and another instance is available.
    Restarting,
    /// Its member is suspect.
    Suspected,
    /// Its member is unreachable from the calling node.
    Unreachable,
    /// Its member loses many of the calling node's datagrams.
    Lossy,
    /// Its health check is slow to answer.
    Slow,
    /// The calling node prefers a nearer instance.
    Distant,
}

/// The result of [`select`].
#[derive(Clone, Debug)]
pub struct Selection {
    /// One row for each instance, or none if no step had anything to decide.
    rows: Vec<Row>,
    count: usize,
    /// When the passing of time may change this answer, or `None` if only new facts can.
    pub expires: Option<Duration>,
}

/// What the steps of the rule need to know about one instance.
#[derive(Clone, Copy, Debug)]
struct Row {
    /// Why the instance was left out, or `None` while it is still in.
    reason: Option<Reason>,
    doubt: Option<Reason>,
    weakness: Option<Reason>,
}

/// Decides which of a service's `instances` get requests.
///
/// `offer` describes an instance. `distance` is lower for nearer instances, and the same for all if
/// the caller has no preference.
pub fn select<'a, T>(
    instances: &'a [T],
    offer: impl Fn(&'a T) -> Offer<'a>,
    distance: impl Fn(&'a T) -> usize,
    viewpoint: &Viewpoint,
) -> Selection {
    let mut selection = Selection { rows: Vec::new(), count: instances.len(), expires: None };
    // Each request may make a lookup, so the usual case takes one pass and allocates nothing.
    let first = instances.first().map_or(0, &distance);
    if instances
        .iter()
        .all(|one| Row::new(&offer(one), viewpoint).is_well() && distance(one) == first)
    {
        return selection;
    }
    selection.rows.reserve_exact(instances.len());
    for instance in instances {
        let offer = offer(instance);
        selection.rows.push(Row::new(&offer, viewpoint));
        if let Some(change) = viewpoint.next_change(&offer) {
            selection.expires = Some(selection.expires.map_or(change, |other| other.min(change)));
        }
    }
    if selection.remaining().next().is_some() {
        selection.skip_doubted();
        selection.skip_weak();
    } else {
        selection.fall_back();
    }
    selection.skip_distant(|position| distance(&instances[position]));
    selection
}

impl Row {
    #[inline]
    fn new(offer: &Offer<'_>, viewpoint: &Viewpoint) -> Self {
        let reason = exclusion(offer, viewpoint.presence(offer));
        Self { reason, doubt: offer.doubt(), weakness: offer.weakness() }
    }

    #[inline]
    const fn is_well(self) -> bool {
        self.reason.is_none() && self.doubt.is_none() && self.weakness.is_none()
    }
}

/// Returns why an instance is left out, as far as that does not depend on the other instances.
#[inline]
fn exclusion(offer: &Offer<'_>, presence: Presence) -> Option<Reason> {
    match presence {
        Presence::Gone => Some(Reason::Gone),
        Presence::Down => Some(Reason::Down),
        _ if !offer.is_running() => Some(Reason::NotRunning),
        _ if offer.weight() == 0 => Some(Reason::NoWeight),
        _ if offer.is_out_of_reach() => Some(Reason::OutOfReach),
        Presence::LastView => Some(Reason::LastView),
        Presence::Restarting => Some(Reason::Restarting),
        Presence::Up => None,
    }
}

impl Selection {
    /// Returns for each instance, in the original order, why it gets no requests. `None` means that
    /// the instance is offered.
    #[inline]
    pub fn reasons(&self) -> impl Iterator<Item = Option<Reason>> {
        (0..self.count).map(|position| self.rows.get(position)?.reason)
    }

    /// Returns the offered ones of `instances`, which must be the list that [`select`] was given.
    pub fn offered<'a, T>(&self, instances: &'a [T]) -> Vec<&'a T> {
        if self.rows.is_empty() {
            return instances.iter().collect();
        }
        let mut offered = Vec::with_capacity(instances.len());
        for (instance, row) in instances.iter().zip(&self.rows) {
            if row.reason.is_none() {
                offered.push(instance);
            }
        }
        offered
    }

    #[inline]
    fn remaining(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(|row| row.reason.is_none())
    }

    /// Offers the instances that may or may not still run. They are no worse than an empty answer.
    fn fall_back(&mut self) {
        for row in &mut self.rows {
            if row.reason.is_some_and(Reason::is_last_resort) {
                // They are all equally doubtful, so any of them may be the nearest.
                *row = Row { reason: None, doubt: None, weakness: None };
            }
        }
    }

    fn skip_doubted(&mut self) {
        let doubted = self.remaining().filter(|row| row.doubt.is_some()).count();
        if doubted == 0 || !may_skip(doubted, self.remaining().count()) {
            return;
        }
        for row in &mut self.rows {
            row.reason = row.reason.or(row.doubt);
        }
    }

    /// Leaves out the slow and lossy instances, unless they are the majority. The others would then
    /// get more than twice their share of the requests, and probably become slow too.
    fn skip_weak(&mut self) {
        let weak = self.remaining().filter(|row| row.weakness.is_some()).count();
        if weak == 0 {
            return;
        }
        // An instance in doubt may be dead, so it cannot be counted on to take over.
        let well = self.remaining().filter(|row| row.is_well()).count();
        if !may_skip(weak, weak + well) {
            return;
        }
        for row in &mut self.rows {
            row.reason = row.reason.or(row.weakness);
        }
    }

    /// Leaves out each instance that is further away than the nearest one that is not in doubt.
    fn skip_distant(&mut self, distance: impl Fn(usize) -> usize) {
        let mut nearest = usize::MAX;
        for (position, row) in self.rows.iter().enumerate() {
            if row.reason.is_none() && row.doubt.is_none() {
                nearest = nearest.min(distance(position));
            }
        }
        for (position, row) in self.rows.iter_mut().enumerate() {
            if row.reason.is_none() && distance(position) > nearest {
                row.reason = Some(Reason::Distant);
            }
        }
    }
}

/// Returns whether a caller should skip `doubted` of `total` targets. If it doubts most of them,
/// the fault is more likely its own (Envoy's panic threshold).
pub const fn may_skip(doubted: usize, total: usize) -> bool {
    doubted > 0 && doubted * 2 <= total
}

impl Reason {
    /// Returns whether the instance would be offered if there were no other.
    pub const fn is_last_resort(self) -> bool {
        matches!(self, Self::LastView | Self::Restarting)
    }
}

/// Gives a phrase about the instance, such as `its member is suspected`.
impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gone => "its member is gone",
            Self::Down => "its member is down",
            Self::NotRunning => "it is not running",
            Self::NoWeight => "its weight is 0",
            Self::OutOfReach => "it is reachable only on its own host",
            Self::LastView => "its member is down or unreachable, because this node was cut off",
            Self::Restarting => "its agent has left or exited, and may be restarting",
            Self::Suspected => "its member is suspected",
            Self::Unreachable => "its member is unreachable from this node",
            Self::Lossy => "its member loses many of this node's packets",
            Self::Slow => "it is slow",
            Self::Distant => "a nearer instance is preferred",
        })
    }
}
