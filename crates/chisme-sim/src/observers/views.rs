//! Checks whether every node's view lists exactly the running nodes.

use std::collections::{BTreeMap, BTreeSet};

use chisme_proto::{NameHash, NodeName, Session};

use crate::world::{Host, Member, World};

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
