//! Turns node events into membership changes by diffing against what has already been reported.
//!
//! After losing events, a reader receives a snapshot. [`MemberDiff`] derives the lost changes from
//! that snapshot, and ignores events that the snapshot already reflects.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use chisme::internal::{MemberExt, Record};
use chisme::{DownCause, Event, Member, MemberState, NodeName, Reachability, Snapshot};

use crate::api::events::{ChangeRow, EventKind};

/// Tracks which other members were last reported as up, in order to compute membership changes.
#[derive(Debug, Default)]
pub(crate) struct MemberDiff {
    up: BTreeMap<NodeName, Member>,
    local_record: Arc<Record>,
}

/// A change to one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) event: EventKind,
    pub(crate) peer: NodeName,
    /// The member's current or last known addresses.
    pub(crate) addrs: Vec<SocketAddr>,
    /// The cause, if the member is down.
    pub(crate) down_cause: Option<DownCause>,
    /// The measured loss, in a `Lossy` event.
    pub(crate) loss_percent: Option<u8>,
    /// The details of an `Updated` event.
    pub(crate) changes: Vec<ChangeRow>,
    /// The number of members that are up after the change, including this node.
    pub(crate) n: usize,
}

impl MemberDiff {
    /// Returns the number of members that are up, including this node.
    pub(crate) fn n(&self) -> usize {
        self.up.len() + 1
    }

    /// Returns the names of the other members that are up.
    pub(crate) fn names(&self) -> impl Iterator<Item = &NodeName> {
        self.up.keys()
    }

    /// Applies `event` and returns the resulting changes. An [`Event::Snapshot`] may change several
    /// members at once.
    pub(crate) fn apply(&mut self, event: &Event) -> Vec<Change> {
        match event {
            Event::Snapshot(snapshot) => self.replace(snapshot),
            // Report updates to the local node directly because `up` does not track it.
            Event::Updated(member, changes) if member.is_local => {
                let before = std::mem::replace(&mut self.local_record, Arc::clone(member.record()));
                vec![self.updated(member, &before, changes)]
            }
            Event::Up(member)
            | Event::Updated(member, _)
            | Event::Suspect(member)
            | Event::Busy(member)
            | Event::Unreachable(member)
            | Event::Reachable(member)
            | Event::Lossy(member)
            | Event::LossEnded(member)
            | Event::Recovered(member) => self.update(member),
            Event::Down(member) | Event::Left(member) => self.end(member),
            _ => Vec::new(),
        }
    }

    /// Replaces the view with `snapshot` and returns the changes.
    fn replace(&mut self, snapshot: &Snapshot) -> Vec<Change> {
        let mut changes = Vec::new();
        self.local_record = Arc::clone(snapshot.local().record());
        let reported: Vec<Member> = self.up.values().cloned().collect();
        for member in reported {
            if snapshot.member(&member.name).is_some() {
                continue;
            }
            self.up.remove(&member.name);
            let mut departed = snapshot.departed().iter();
            let departed = departed.find(|departed| departed.name == member.name);
            let has_left = departed.is_some_and(|departed| departed.state == MemberState::Left);
            let event = if has_left { EventKind::Left } else { EventKind::Down };
            let down_cause = departed.and_then(|departed| departed.down_cause.clone());
            changes.push(Change { down_cause, ..self.change(event, &member) });
        }
        for member in snapshot.others() {
            changes.extend(self.update(member));
        }
        changes
    }

    /// Diffs a live member against its last reported state and returns the changes.
    fn update(&mut self, member: &Member) -> Vec<Change> {
        let mut events = Vec::new();
        let before = self.up.insert(member.name.clone(), member.clone());
        let was_suspect =
            before.as_ref().is_some_and(|before| before.state == MemberState::Suspect);
        let was_busy = before.as_ref().is_some_and(|before| before.is_busy);
        let was_unreachable = before.as_ref().is_some_and(is_unreachable);
        let loss_before = before.as_ref().and_then(|before| before.loss_percent);
        let mut changes = Vec::new();
        match before {
            None => events.push(EventKind::Up),
            Some(before) => {
                let differences = member.changes_since(&before);
                if before.session != member.session || !differences.is_empty() {
                    changes.push(self.updated(member, before.record(), &differences));
                }
            }
        }
        let is_suspect = member.state == MemberState::Suspect;
        if is_suspect && !was_suspect {
            events.push(EventKind::Suspect);
        }
        if was_suspect && !is_suspect {
            events.push(EventKind::Recovered);
        }
        if member.is_busy && !was_busy {
            events.push(EventKind::Busy);
        }
        match (was_unreachable, is_unreachable(member)) {
            (false, true) => events.push(EventKind::Unreachable),
            (true, false) => events.push(EventKind::Reachable),
            _ => {}
        }
        match member.loss_percent {
            loss if loss == loss_before => {}
            Some(_) => events.push(EventKind::Lossy),
            None => events.push(EventKind::LossEnded),
        }
        changes.extend(events.into_iter().map(|event| self.change(event, member)));
        changes
    }

    fn updated(&self, member: &Member, before: &Record, changes: &[chisme::Change]) -> Change {
        let changes = ChangeRow::list(changes, before, member.record());
        Change { changes, ..self.change(EventKind::Updated, member) }
    }

    /// Removes a member that is down or has left, unless the member is already up again with a
    /// newer session.
    fn end(&mut self, member: &Member) -> Vec<Change> {
        let has_left = member.state == MemberState::Left;
        match self.up.get(&member.name) {
            Some(known) if known.session <= member.session => {}
            // Emit a `Left` event even if the member was already reported down. Its leave
            // announcement may have arrived late, or an operator may have removed it.
            None if has_left && !member.is_local => {}
            _ => return Vec::new(),
        }
        self.up.remove(&member.name);
        vec![self.change(if has_left { EventKind::Left } else { EventKind::Down }, member)]
    }

    fn change(&self, event: EventKind, member: &Member) -> Change {
        Change {
            loss_percent: member.loss_percent.filter(|_| event == EventKind::Lossy),
            event,
            peer: member.name.clone(),
            addrs: member.addrs().collect(),
            down_cause: member.down_cause.clone(),
            changes: Vec::new(),
            n: self.n(),
        }
    }
}

fn is_unreachable(member: &Member) -> bool {
    member.reachability == Reachability::Unreachable
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use chisme::DownReason;
    use chisme::test_util::{MemberFixture, SnapshotFixture};

    use super::*;

    fn member(name: &str, started: u64, state: MemberState) -> Member {
        let mut member = Member::started(name, started);
        member.state = state;
        member
    }

    fn summaries(changes: &[Change]) -> Vec<String> {
        changes.iter().map(|c| format!("{} {} {}", c.event, c.peer.local(), c.n)).collect()
    }

    #[test]
    fn up_alternates_with_down_or_left() {
        let mut view = MemberDiff::default();
        let a = member("a@x", 1, MemberState::Alive);
        assert_eq!(summaries(&view.apply(&Event::Up(a.clone()))), ["up a 2"]);
        assert_eq!(summaries(&view.apply(&Event::Up(a.clone()))), [""; 0], "already reported");
        let b = member("b@x", 1, MemberState::Alive);
        assert_eq!(summaries(&view.apply(&Event::Up(b))), ["up b 3"]);
        let suspect = member("a@x", 1, MemberState::Suspect);
        assert_eq!(summaries(&view.apply(&Event::Suspect(suspect))), ["suspect a 3"]);
        assert_eq!(summaries(&view.apply(&Event::Recovered(a))), ["recovered a 3"]);
        let down = Event::Down(member("a@x", 1, MemberState::Down));
        assert_eq!(summaries(&view.apply(&down)), ["down a 2"]);
        assert_eq!(summaries(&view.apply(&down)), [""; 0], "already reported");
        let left = Event::Left(member("b@x", 1, MemberState::Left));
        assert_eq!(summaries(&view.apply(&left)), ["left b 1"]);
    }

    #[test]
    fn left_may_follow_down() {
        let mut view = MemberDiff::default();
        view.apply(&Event::Up(member("a@x", 1, MemberState::Alive)));
        view.apply(&Event::Down(member("a@x", 1, MemberState::Down)));
        let left = Event::Left(member("a@x", 1, MemberState::Left));
        assert_eq!(summaries(&view.apply(&left)), ["left a 1"]);
    }

    #[test]
    fn busy_follows_suspect() {
        let mut view = MemberDiff::default();
        let mut member = Member::started("a@x", 1);
        assert_eq!(summaries(&view.apply(&Event::Up(member.clone()))), ["up a 2"]);
        member.state = MemberState::Suspect;
        assert_eq!(summaries(&view.apply(&Event::Suspect(member.clone()))), ["suspect a 2"]);
        member.is_busy = true;
        assert_eq!(summaries(&view.apply(&Event::Busy(member.clone()))), ["busy a 2"]);
        assert_eq!(summaries(&view.apply(&Event::Busy(member))), [""; 0], "already reported");
        let member = Member::started("a@x", 1);
        assert_eq!(summaries(&view.apply(&Event::Recovered(member))), ["recovered a 2"]);
    }

    #[test]
    fn down_event_for_older_session_is_ignored() {
        let mut view = MemberDiff::default();
        view.apply(&Event::Up(member("a@x", 2, MemberState::Alive)));
        let down = Event::Down(member("a@x", 1, MemberState::Down));
        assert_eq!(summaries(&view.apply(&down)), [""; 0]);
        let later = Event::Updated(member("a@x", 3, MemberState::Alive), Vec::new());
        assert_eq!(summaries(&view.apply(&later)), ["updated a 2"]);
    }

    #[test]
    fn down_has_its_cause_even_if_the_event_was_lost() {
        let mut down = member("a@x", 1, MemberState::Down);
        down.down_cause = Some(chisme::test_util::variants::down_cause(
            DownReason::Frozen,
            Duration::from_secs(10),
        ));
        let snapshot = Snapshot::new(Member::started("me@x", 1), [down.clone()]);
        for event in [Event::Down(down.clone()), Event::Snapshot(Arc::new(snapshot))] {
            let mut view = MemberDiff::default();
            view.apply(&Event::Up(Member::started("a@x", 1)));
            assert_eq!(view.apply(&event)[0].down_cause, down.down_cause, "{event:?}");
        }
    }

    #[test]
    fn snapshot_after_lost_events_yields_the_missed_changes() {
        let mut view = MemberDiff::default();
        for name in ["a@x", "b@x", "c@x"] {
            view.apply(&Event::Up(Member::started(name, 1)));
        }
        let mut busy = member("d@x", 1, MemberState::Suspect);
        busy.is_busy = true;
        let others = [
            member("a@x", 1, MemberState::Down),
            member("b@x", 1, MemberState::Left),
            member("c@x", 2, MemberState::Alive),
            busy,
        ];
        let snapshot = Snapshot::new(Member::started("me@x", 1), others);
        let snapshot = Event::Snapshot(Arc::new(snapshot));
        assert_eq!(
            summaries(&view.apply(&snapshot)),
            ["down a 3", "left b 2", "updated c 2", "up d 3", "suspect d 3", "busy d 3"]
        );
        assert_eq!(summaries(&view.apply(&snapshot)), [""; 0]);
    }
}
