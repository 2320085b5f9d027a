//! The index of a snapshot's instances by service name.
//!
//! Successive snapshots share each service's list until a member that offers the service changes. A
//! lookup reads only one list, and an update copies only the changed member's lists.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use chisme_proto::NodeName;

use super::instance::Instance;
use super::member::Member;
use super::select;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct InstanceIndex {
    /// The instances of each service, keyed by lowercase service name. No list is ever empty.
    lists: BTreeMap<Arc<str>, Arc<List>>,
}

/// The instances of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
struct List {
    /// Sorted by member name and then by service id.
    instances: Vec<Instance>,
    /// The [`select::instance_seed`] of each instance, in the same order.
    hash_seeds: Vec<u64>,
}

impl InstanceIndex {
    pub(super) fn get(&self, service: &str) -> &[Instance] {
        self.lists.get(&*key(service)).map_or(&[], |list| &list.instances)
    }

    pub(super) fn find(&self, service: &str, hash_seed: u64) -> Option<&Instance> {
        let list = self.lists.get(&*key(service))?;
        let position = list.hash_seeds.iter().position(|seed| *seed == hash_seed)?;
        list.instances.get(position)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &[Instance])> {
        self.lists.iter().map(|(name, list)| (&**name, list.instances.as_slice()))
    }

    /// Adds the services of a member that is not in the index.
    pub(super) fn add(&mut self, member: &Member) {
        if member.record.services.is_empty() {
            return;
        }
        let shared = Arc::new(member.clone());
        for service in member.record.services.shared() {
            let instance = Instance::new(Arc::clone(&shared), Arc::clone(service));
            let hash_seed = select::instance_seed(&member.name, service);
            let name = key(service.name());
            match self.lists.get_mut(&*name) {
                Some(list) => Arc::make_mut(list).insert(instance, hash_seed),
                None => {
                    let list = List { instances: vec![instance], hash_seeds: vec![hash_seed] };
                    self.lists.insert(name.into(), Arc::new(list));
                }
            }
        }
    }

    /// Removes a member's services. `member` must equal the value that was passed to
    /// [`add`](Self::add).
    pub(super) fn remove(&mut self, member: &Member) {
        for service in member.record.services.values() {
            let name = key(service.name());
            let Some(list) = self.lists.get_mut(&*name) else { continue };
            Arc::make_mut(list).remove(&member.name);
            if list.instances.is_empty() {
                self.lists.remove(&*name);
            }
        }
    }

    /// Updates an index that holds the `old` members so that it holds the `new` members. Both lists
    /// must be sorted by name.
    pub(super) fn update(&mut self, old: &[Member], new: &[Member]) {
        let mut old = old.iter().peekable();
        for member in new {
            while let Some(outdated) = old.next_if(|old| *old != member && old.name <= member.name)
            {
                self.remove(outdated);
            }
            if old.next_if(|old| old.name == member.name).is_none() {
                self.add(member);
            }
        }
        for outdated in old {
            self.remove(outdated);
        }
    }
}

impl List {
    /// Inserts an instance after any existing instances on the same member.
    fn insert(&mut self, instance: Instance, hash_seed: u64) {
        let position = self.end_of(&instance.member.name);
        self.instances.insert(position, instance);
        self.hash_seeds.insert(position, hash_seed);
    }

    fn remove(&mut self, member: &NodeName) {
        let start = self.instances.partition_point(|one| one.member.name < *member);
        let end = self.end_of(member);
        self.instances.drain(start..end);
        self.hash_seeds.drain(start..end);
    }

    fn end_of(&self, member: &NodeName) -> usize {
        self.instances.partition_point(|one| one.member.name <= *member)
    }
}

/// Lowercases a service name because lookups are case-insensitive.
fn key(service: &str) -> Cow<'_, str> {
    if service.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(service.to_ascii_lowercase())
    } else {
        Cow::Borrowed(service)
    }
}
