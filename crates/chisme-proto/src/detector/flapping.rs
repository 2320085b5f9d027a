//! Warns of processes that keep coming back from being down. The check is advisory, and does not
//! change who gets requests.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::membership::{Members, StatusChange};
use crate::types::{Id, Index};
use crate::{Instant, MemberState, Usage, Warning};

/// How many returns in a row cause a warning.
const MIN_RETURNS: u32 = 3;

/// A series of returns, and its warning, end when there has been none for this long.
const CALM_TIME: Duration = Duration::from_mins(5);

/// The latest series of returns of each member that has had one.
#[derive(Debug, Default)]
pub(crate) struct Flapping {
    series: BTreeMap<Index, Series>,
}

#[derive(Clone, Copy, Debug)]
struct Series {
    member: Id,
    returns: u32,
    last: Instant,
}

impl Flapping {
    /// The number of series is bounded by `slots`, the size of the member table.
    pub(crate) fn usage(&self, slots: usize) -> Usage {
        Usage::new("returns", self.series.len(), slots)
    }

    pub(crate) fn on_change(&mut self, change: &StatusChange, now: Instant) {
        let was_down = change.previous_state == Some(MemberState::Down);
        if change.is_new_process || !was_down || !change.status.is_up() {
            return;
        }
        let member = change.id;
        let earlier = match self.series.get(&member.index) {
            Some(series) if series.member == member && series.is_open(now) => series.returns,
            _ => 0,
        };
        let returns = earlier.saturating_add(1);
        self.series.insert(member.index, Series { member, returns, last: now });
    }

    pub(crate) fn forget(&mut self, index: Index) {
        self.series.remove(&index);
    }

    /// Returns a warning for each member that flaps. If most of them do, the fault is more likely
    /// this node's, and there is only one warning, which says so.
    pub(crate) fn warnings(&self, members: &Members, now: Instant) -> Vec<Warning> {
        let mut warnings = Vec::new();
        let mut steady = members.up();
        for series in self.series.values() {
            let Some(entry) = members.get(&series.member) else { continue };
            let has_left = entry.state() == MemberState::Left;
            if series.returns >= MIN_RETURNS && series.is_open(now) && !has_left {
                steady -= usize::from(entry.is_up());
                warnings
                    .push(Warning::Flapping { peer: entry.name.clone(), returns: series.returns });
            }
        }
        // With a single peer, nobody can tell whose fault it is.
        if warnings.len() > steady.max(1) {
            return vec![Warning::MostMembersFlap { members: warnings.len() }];
        }
        warnings
    }
}

impl Series {
    fn is_open(&self, now: Instant) -> bool {
        now - self.last < CALM_TIME
    }
}
