//! Checks that the views agree with the [`Truth`] after the faults. Faults without an end are
//! judged by their final effect, so a process that stays frozen has to be down.

use std::cell::Cell;
use std::net::SocketAddr;

use chisme_proto::{Event, Instant, MemberView, NameHash, Session};

use super::truth::{Expected, Truth};
use crate::world::{FastMap, Host, When, World, change, label};

/// Returns whether every view has the right members, with their current addresses and records.
///
/// `laggard` remembers the last machine with a wrong view, and the next call starts there.
/// Rechecking the correct views each time would cost more than the simulation itself.
pub(crate) fn has_converged(world: &World, laggard: &Cell<usize>) -> bool {
    let truth = Truth::of(world, When::Eventually);
    have_right_sizes(world, &truth) && first_wrong_view(world, &truth, laggard).is_none()
}

/// Describes the first wrong view, if there is one.
pub(crate) fn wrong_view(world: &World) -> Option<String> {
    first_wrong_view(world, &Truth::of(world, When::Eventually), &Cell::new(0))
}

/// Returns whether any node is in a state in which its view can be judged.
pub(crate) fn has_views(world: &World) -> bool {
    let truth = Truth::of(world, When::Eventually);
    (0..world.hosts.len()).any(|machine| truth.is_working(machine))
}

/// An event, with the label of the node that emitted it.
pub(crate) struct NodeEvent<'a> {
    pub(crate) node: &'a str,
    pub(crate) at: Instant,
    pub(crate) event: &'a Event,
}

/// Returns the membership events after `since` in order, except those about members that may be
/// either up or down.
pub(crate) fn events_after(world: &World, since: Instant) -> Vec<NodeEvent<'_>> {
    let truth = Truth::of(world, When::Eventually);
    let members = Members::of(world, &truth);
    let mut events = Vec::new();
    for (observer, host) in world.hosts.iter().enumerate() {
        if !truth.is_working(observer) {
            continue;
        }
        for (at, event) in host.log.events.iter().filter(|(at, _)| *at > since) {
            let Some((_, member, _)) = change(event) else { continue };
            if let Some(&(subject, _)) = members.find(member)
                && truth.expected(observer, subject) == Expected::Either
            {
                continue;
            }
            events.push(NodeEvent { node: &host.label, at: *at, event });
        }
    }
    events.sort_by_key(|one| one.at);
    events
}

/// Returns whether every view has a possible member count. This cheap check finds most wrong views.
fn have_right_sizes(world: &World, truth: &Truth) -> bool {
    let classes = truth.classes();
    for observers in classes.iter().filter(|class| truth.is_working(class[0])) {
        let mut required = 0;
        let mut optional = 0;
        for subjects in &classes {
            let others = subjects.len() - usize::from(subjects[0] == observers[0]);
            match truth.expected(observers[0], subjects[0]) {
                Expected::Up => required += others,
                Expected::Either => optional += others,
                Expected::Failed | Expected::Unreachable => {}
            }
        }
        let sizes = required..=required + optional;
        if !observers.iter().all(|&machine| sizes.contains(&world.hosts[machine].log.view.up())) {
            return false;
        }
    }
    true
}

fn first_wrong_view(world: &World, truth: &Truth, laggard: &Cell<usize>) -> Option<String> {
    let members = Members::of(world, truth);
    let first = laggard.get();
    for observer in (first..world.hosts.len()).chain(0..first) {
        if let Some(problem) = problem_in_view(world, truth, &members, observer) {
            laggard.set(observer);
            return Some(format!("{} {problem}", world.hosts[observer].label));
        }
    }
    None
}

fn problem_in_view(
    world: &World,
    truth: &Truth,
    members: &Members,
    observer: usize,
) -> Option<String> {
    if !truth.is_working(observer) {
        return None;
    }
    let mut is_listed = vec![false; world.hosts.len()];
    is_listed[observer] = true;
    for seen in world.hosts[observer].process.as_ref()?.node.members() {
        if !seen.state.is_up() {
            continue;
        }
        let Some((subject, actual)) = members.find(&seen) else {
            return Some(format!("still lists a process of {} that has exited", label(&seen.name)));
        };
        is_listed[*subject] = true;
        let label = &world.hosts[*subject].label;
        match truth.expected(observer, *subject) {
            Expected::Failed => return Some(format!("still lists {label}, which hangs")),
            Expected::Unreachable => {
                return Some(format!("still lists {label}, which it cannot reach"));
            }
            Expected::Up if !seen.is_record_known || seen.record != actual.record => {
                return Some(format!("does not have the current record of {label}"));
            }
            Expected::Up => {
                if let Some(addr) = outdated_address(&seen, &world.hosts[*subject]) {
                    return Some(format!("still lists {label} at its old address {addr}"));
                }
            }
            Expected::Either => {}
        }
    }
    for (subject, host) in world.hosts.iter().enumerate() {
        if !is_listed[subject] && truth.expected(observer, subject) == Expected::Up {
            return Some(format!("does not list {}, which is running and reachable", host.label));
        }
    }
    None
}

/// Returns an address of `seen` that its `host` has lost.
fn outdated_address(seen: &MemberView, host: &Host) -> Option<SocketAddr> {
    seen.endpoints.iter().find(|addr| host.lost_addresses.contains(addr))
}

/// The machine and the actual state of each running process.
struct Members(FastMap<(NameHash, Session), (usize, MemberView)>);

impl Members {
    fn of(world: &World, truth: &Truth) -> Self {
        let mut members = FastMap::default();
        for (machine, host) in world.hosts.iter().enumerate() {
            if let Some(process) = &host.process
                && !truth.is_stopped(machine)
            {
                let local = process.node.local();
                members.insert((NameHash::of(&local.name), local.session), (machine, local));
            }
        }
        Self(members)
    }

    fn find(&self, member: &MemberView) -> Option<&(usize, MemberView)> {
        self.0.get(&(NameHash::of(&member.name), member.session))
    }
}
