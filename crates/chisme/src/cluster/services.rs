//! Service discovery: looks up and watches instances in the local view, without network traffic.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{self, Poll};

use futures_core::Stream;
use rand::Rng;
use rand::seq::SliceRandom;

use super::list_watch::{ListWatch, Update};
use crate::view::latest;
use crate::view::published::Published;
use crate::{Cluster, Instance};

/// Service discovery. When a member goes down or leaves, its services disappear too.
impl Cluster {
    /// Returns the running instances of a service, without blocking.
    ///
    /// The local instance comes first, then the others in random order. Instances [in
    /// doubt](Instance::is_in_doubt) (suspect, or not known to be reachable) come last.
    ///
    /// ```no_run
    /// # fn run(cluster: &chisme::Cluster) {
    /// if let Some(billing) = cluster.instances("billing").first() {
    ///     println!("{} at {:?}", billing.member.name, billing.addr());
    /// }
    /// # }
    /// ```
    pub fn instances(&self, service: &str) -> Vec<Instance> {
        let instances = self.snapshot().instances(service);
        in_random_order(instances, &mut *self.channels().clock.context.rng())
    }

    /// Returns all registered services in the cluster, in any status. Does not block.
    pub fn services(&self) -> BTreeMap<String, Vec<Instance>> {
        self.snapshot().services()
    }

    /// Watches the running instances of a service. [`ServiceWatch::next`] returns whole lists, and
    /// [`ServiceWatch::next_changes`] only what has changed.
    pub fn watch(&self, service: &str) -> ServiceWatch {
        ServiceWatch::new(self.channels().snapshots.clone(), service)
    }
}

/// Shuffles the instances. That of this node still comes first, and those in doubt last.
fn in_random_order(mut instances: Vec<Instance>, rng: &mut impl Rng) -> Vec<Instance> {
    instances.shuffle(rng);
    instances.sort_by_key(|one| (!one.member.is_local, one.is_in_doubt()));
    instances
}

/// A change to the running instances of a service. A process restart removes the old instance and
/// adds a new one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceChange {
    /// An instance was added.
    Added(Instance),
    /// The service changed, or its member's tags, addresses, or suspect, busy or reachability
    /// state.
    Changed(Instance),
    /// The instance is no longer running, or its member is no longer up.
    Removed(Instance),
}

/// Reports the running instances of a service whenever they change. It does not keep the node
/// running.
///
/// It also implements `Stream`, and yields the full instance list.
#[derive(Debug)]
pub struct ServiceWatch(ListWatch<Instance>);

impl ServiceWatch {
    pub(crate) fn new(snapshots: latest::Receiver<Published>, service: &str) -> Self {
        let service = service.to_owned();
        Self(ListWatch::new(snapshots, Box::new(move |snapshot| snapshot.instances(&service))))
    }

    /// Returns the running instances: immediately on the first call, and after the next change on
    /// later calls.
    ///
    /// Changes between two calls are coalesced. Returns `None` if the node has stopped.
    ///
    /// A suspicion also counts as a change. If you move data after changes, use
    /// [`next_changes`](Self::next_changes), or skip instances that [are in
    /// doubt](Instance::is_in_doubt), because they may not respond.
    ///
    /// The local instance comes first, then the others by name, with instances in doubt last.
    /// Cancel safe.
    pub async fn next(&mut self) -> Option<Vec<Instance>> {
        Some(self.0.next().await?.now)
    }

    /// Returns the changes since the last call to this method or to [`next`](Self::next).
    ///
    /// The first call reports each running instance as added, and may return an empty list. Returns
    /// `None` if the node has stopped. Cancel safe.
    pub async fn next_changes(&mut self) -> Option<Vec<ServiceChange>> {
        let Update { before, now } = self.0.next().await?;
        Some(changes(&before, now))
    }
}

impl Stream for ServiceWatch {
    type Item = Vec<Instance>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_list(cx)
    }
}

fn changes(before: &[Instance], now: Vec<Instance>) -> Vec<ServiceChange> {
    let mut changes = Vec::new();
    for old in before {
        if !now.iter().any(|new| is_same_instance(old, new)) {
            changes.push(ServiceChange::Removed(old.clone()));
        }
    }
    for new in now {
        match before.iter().find(|old| is_same_instance(old, &new)) {
            None => changes.push(ServiceChange::Added(new)),
            Some(old) if *old != new => changes.push(ServiceChange::Changed(new)),
            Some(_) => {}
        }
    }
    changes
}

fn is_same_instance(one: &Instance, other: &Instance) -> bool {
    let is_same_process =
        one.member.name == other.member.name && one.member.session == other.member.session;
    is_same_process && one.service.id == other.service.id
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instance(name: &str, started: u64, version: &str) -> Instance {
        let service = chisme_proto::Service::new("billing", 80).version(version);
        Instance { member: crate::Member::started(name, started), service }
    }

    #[test]
    fn only_trusted_instances_are_shuffled() {
        let [mut me, mut suspect, b, c] = ["m@h", "a@h", "b@h", "c@h"].map(|n| instance(n, 1, "1"));
        me.member.is_local = true;
        suspect.member.state = chisme_proto::MemberState::Suspect;
        let context = crate::view::context::NodeContext::new(0);
        for _ in 0..50 {
            let all = vec![suspect.clone(), b.clone(), c.clone(), me.clone()];
            let found = in_random_order(all, &mut *context.rng());
            assert_eq!((&found[0], &found[3]), (&me, &suspect));
        }
    }

    #[test]
    fn changes_lead_from_one_list_to_the_next() {
        let [a, b, c] = ["a@h", "b@h", "c@h"].map(|name| instance(name, 1, "1"));
        let newer = instance("b@h", 1, "2");
        let restarted = instance("c@h", 2, "1");
        let found = changes(&[a.clone(), b, c.clone()], vec![newer.clone(), restarted.clone()]);
        let expected = [
            ServiceChange::Removed(a),
            ServiceChange::Removed(c),
            ServiceChange::Changed(newer),
            ServiceChange::Added(restarted),
        ];
        assert_eq!(found, expected);
    }
}
