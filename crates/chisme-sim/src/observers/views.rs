//! Checks whether every node's membership view has converged.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use chisme_proto::{NameHash, NodeName, Session};

use crate::world::{Host, Member, World, label};

/// Above this cluster size, empty records are not compared, because checking every pair of nodes
/// would take minutes.
const FULL_COMPARISON_THRESHOLD: usize = 1_000;

/// The maximum number of differences in a failure message.
const MAX_LISTED: usize = 12;

/// The running nodes, ordered by name hash like a node's member list. If two processes share a
/// name, the one on the later machine wins.
type RunningNodes = BTreeMap<NameHash, (NodeName, Session)>;

/// Returns the running nodes that are not frozen.
fn awake(world: &World) -> impl Iterator<Item = (&Host, &Member)> {
    world.running().filter(|(host, _)| !host.is_frozen())
}

/// Returns whether every running node sees exactly the other running nodes, in their current
/// sessions.
pub(crate) fn are_complete(world: &World) -> bool {
    have_right_sizes(world) && incomplete(world).is_none()
}

/// Returns whether every view has the expected member count. This cheap check catches most
/// incomplete views.
fn have_right_sizes(world: &World) -> bool {
    let all = world.running().count();
    awake(world).all(|(host, _)| host.log.view.up() + 1 == all)
}

/// Describes the first incomplete view, if there is one.
pub(crate) fn incomplete(world: &World) -> Option<String> {
    let mut all = RunningNodes::new();
    for (_, node) in world.running() {
        let local = node.local();
        all.insert(NameHash::of(&local.name), (local.name, local.session));
    }
    // Comparing the counts first is cheap and finds most incomplete views.
    for (host, node) in awake(world) {
        if host.log.view.up() + 1 != all.len() {
            return Some(differences(&host.label, node, &all));
        }
    }
    for (host, node) in awake(world) {
        if !sees_all(node, &all) {
            return Some(differences(&host.label, node, &all));
        }
    }
    None
}

/// Returns whether `node` is in `all` and sees exactly the other entries as up.
fn sees_all(node: &Member, all: &RunningNodes) -> bool {
    let local = node.local();
    let own = NameHash::of(&local.name);
    if all.get(&own) != Some(&(local.name, local.session)) {
        return false;
    }
    // Both lists are sorted by name hash, so walk them in lockstep.
    let mut others = all.iter().filter(|(hash, _)| **hash != own).map(|(_, other)| other);
    for member in node.members() {
        if member.state.is_up() && others.next() != Some(&(member.name, member.session)) {
            return false;
        }
    }
    others.next().is_none()
}

/// Lists the differences between a node's view and the set of running nodes. The view includes the
/// node itself.
fn differences(label: &str, node: &Member, all: &RunningNodes) -> String {
    let local = node.local();
    let mut seen: BTreeMap<NodeName, Session> = BTreeMap::from([(local.name, local.session)]);
    for member in node.members() {
        if member.state.is_up() {
            seen.insert(member.name, member.session);
        }
    }
    let all: BTreeMap<NodeName, Session> = all.values().cloned().collect();
    let names: BTreeSet<&NodeName> = seen.keys().chain(all.keys()).collect();
    let mut rows = Vec::new();
    for name in names {
        if seen.get(name) != all.get(name) && rows.len() < MAX_LISTED {
            rows.push(format!("{name}: {:?}, not {:?}", seen.get(name), all.get(name)));
        }
    }
    format!("{label} sees {} of {}; {}", seen.len(), all.len(), rows.join("; "))
}

/// Describes the first incorrect view, ignoring node pairs affected by a fault that is still
/// active.
pub(crate) fn wrong(world: &World) -> Option<String> {
    wrong_from(world, &Cell::new(0))
}

/// Like [`wrong`], but cheaper to call repeatedly. `laggard` remembers the last machine found with
/// a stale record, and the next search starts there. Rechecking the correct views each time would
/// cost more than the simulation itself.
pub(crate) fn wrong_from(world: &World, laggard: &Cell<usize>) -> Option<String> {
    if !world.disturbances.continue_after(world.now) {
        if !have_right_sizes(world) {
            return incomplete(world);
        }
        // Run the full membership comparison last, because it is the most expensive check.
        return unknown_record(world, laggard).or_else(|| incomplete(world));
    }
    let running: BTreeSet<&NodeName> = world.running().map(|(host, _)| &host.setup.name).collect();
    (0..world.hosts.len()).find_map(|observer| wrong_at(world, observer, &running))
}

/// Describes the first node that has a stale copy of a peer's record. Skipped if no node is
/// configured with tags or services.
fn unknown_record(world: &World, laggard: &Cell<usize>) -> Option<String> {
    if world.hosts.iter().all(|host| host.setup.config.record.is_empty()) {
        return None;
    }
    let mut subjects = Vec::new();
    for (subject, node) in awake(world) {
        let local = node.local();
        let has_none = local.record.is_empty() && subject.setup.config.record.is_empty();
        if has_none && world.hosts.len() > FULL_COMPARISON_THRESHOLD {
            continue;
        }
        subjects.push((subject, local));
    }
    let first = laggard.get();
    for machine in (first..world.hosts.len()).chain(0..first) {
        let observer = &world.hosts[machine];
        let Some(process) = &observer.process else { continue };
        if observer.is_frozen() {
            continue;
        }
        for (subject, local) in &subjects {
            let view = process.node.member(&local.name);
            if view.is_some_and(|view| view.record != local.record) {
                laggard.set(machine);
                return Some(format!(
                    "{} does not have the current record of {}",
                    observer.label, subject.label
                ));
            }
        }
    }
    None
}

/// Describes the first incorrect entry in `observer`'s view.
fn wrong_at(world: &World, observer: usize, running: &BTreeSet<&NodeName>) -> Option<String> {
    let host = &world.hosts[observer];
    let process = host.process.as_ref()?;
    if host.is_frozen() || has_lost_name(world, host) {
        return None;
    }
    let mut shown = BTreeMap::new();
    for member in process.node.members() {
        if member.state.is_up() {
            shown.insert(member.name, member.session);
        }
    }
    for (number, subject) in world.hosts.iter().enumerate() {
        if number == observer || !can_know(world, observer, number) || has_lost_name(world, subject)
        {
            continue;
        }
        let local = subject.process.as_ref().map(|process| process.node.local());
        // If two machines have the same name, only the running one is checked.
        if local.is_none() && running.contains(&subject.setup.name) {
            continue;
        }
        let name = local.as_ref().map_or(&subject.setup.name, |local| &local.name);
        let seen = shown.get(name);
        let is = local.as_ref().map(|local| &local.session);
        if seen != is {
            let name = label(name);
            return Some(format!("{} sees {name}: {seen:?}, not {is:?}", host.label));
        }
    }
    None
}

/// Returns whether the node was refused because another process holds its name.
fn has_lost_name(world: &World, host: &Host) -> bool {
    if !host.process.as_ref().is_some_and(|process| process.node.reach().is_refused) {
        return false;
    }
    world
        .running()
        .any(|(other, node)| other.setup.name == host.setup.name && !node.reach().is_refused)
}

/// Returns whether `observer` can be expected to know `subject`'s state: neither is impaired, and
/// no partition separates them.
fn can_know(world: &World, observer: usize, subject: usize) -> bool {
    let now = world.now;
    let all = &world.disturbances;
    let is_impaired = all.was_impaired(observer, now, now) || all.was_impaired(subject, now, now);
    let is_separated = all.was_silenced(observer, subject, now, now)
        || all.was_silenced(subject, observer, now, now);
    !is_impaired && !is_separated
}
