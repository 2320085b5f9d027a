//! Service discovery: looks up and watches instances in the local view, without network traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::task::{self, Poll};

use futures_core::Stream;
use rand::Rng;
use rand::seq::SliceRandom;

use super::list_watch::{ListChange, ListWatch, Update};
use crate::view::latest;
use crate::view::published::Published;
use crate::view::select::Preference;
use crate::{Cluster, Instance, NodeName, Session, Snapshot};

/// # Service discovery
///
/// When a member goes down or leaves, its services disappear too. The one exception is a service
/// that runs beside an agent, while that agent [restarts](Cluster::instances).
///
/// Watches wait until the node is [ready](Cluster::ready). The other methods do not: until then,
/// their lists may lack the instances of any other member.
impl Cluster {
    /// Returns the instances of a service that should get requests, without blocking. The name is
    /// case-insensitive.
    ///
    /// That is the [best group](crate::select::best) of the running instances: it leaves out those
    /// that are suspected, unreachable, lossy or slow, and applies the node's
    /// [preference](crate::Builder::prefer). The local instance comes first, then the others in
    /// random order. The list may be incomplete until the node is [ready](Self::ready).
    ///
    /// While this node is cut off from all its peers, the list has only its own instances of the
    /// service, if there are any.
    ///
    /// A program beside an agent keeps running while its agent restarts. So for 7 s after an agent
    /// has left or exited, its instances are still returned if there are no others. Their
    /// [`member`](Instance::member) is then not up.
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

    /// Returns every running instance of a service, without blocking. Use it to assign keys with
    /// [`select::owner`](crate::select::owner), and to call all instances. Wait until the node is
    /// [ready](Self::ready) first, or it may take all keys for itself.
    pub fn running_instances(&self, service: &str) -> Vec<Instance> {
        self.snapshot().running_instances(service)
    }

    /// Watches the [`instances`](Self::instances) that should get requests. [`ServiceWatch::next`]
    /// returns whole lists, and [`ServiceWatch::next_changes`] only what has changed.
    pub fn watch(&self, service: &str) -> ServiceWatch {
        ServiceWatch::new(self.channels().snapshots.clone(), service, Snapshot::instances)
    }

    /// Like [`watch`](Self::watch), for the [`running_instances`](Self::running_instances).
    pub fn watch_running(&self, service: &str) -> ServiceWatch {
        ServiceWatch::new(self.channels().snapshots.clone(), service, Snapshot::running_instances)
    }
}

/// Shuffles the instances, keeping the local ones first.
fn in_random_order(mut instances: Vec<Instance>, rng: &mut impl Rng) -> Vec<Instance> {
    // `Snapshot::instances` returns the local instances first, so the list is already partitioned.
    let local = instances.partition_point(|one| one.member.is_local);
    instances[..local].shuffle(rng);
    instances[local..].shuffle(rng);
    instances
}

/// Reports the instances of a service whenever they change. It does not keep the node
/// running.
///
/// It also implements `Stream`, and yields the full instance list.
#[derive(Debug)]
pub struct ServiceWatch {
    list: ListWatch<Instance>,
    pub(crate) snapshots: latest::Receiver<Published>,
}

impl ServiceWatch {
    pub(crate) fn new(
        snapshots: latest::Receiver<Published>,
        service: &str,
        select: fn(&Snapshot, &str) -> Vec<Instance>,
    ) -> Self {
        let service = service.to_owned();
        let select = Box::new(move |snapshot: &Snapshot| select(snapshot, &service));
        Self { list: ListWatch::new(snapshots.clone(), select), snapshots }
    }

    /// Returns the node's current preference, for [`select::best`](crate::select::best).
    pub fn preference(&self) -> Preference {
        self.snapshots.get().snapshot.preference()
    }

    /// Returns the instances: as soon as the node is [ready](Cluster::ready) on the first call, and
    /// after the next change on later calls. No list is returned while the node is not ready.
    ///
    /// Changes between two calls are coalesced. Returns `None` if the node is leaving or has
    /// stopped.
    ///
    /// A suspicion also counts as a change. If you move data after changes, use
    /// [`Cluster::watch_running`] with [`next_changes`](Self::next_changes).
    ///
    /// The local instance comes first, then the others by name. Cancel safe.
    pub async fn next(&mut self) -> Option<Vec<Instance>> {
        Some(self.list.next().await?.now)
    }

    /// Returns the changes since the last call to this method or to [`next`](Self::next).
    ///
    /// The first call reports each instance as added, and may return an empty list. Returns
    /// `None` if the node has stopped. Cancel safe.
    pub async fn next_changes(&mut self) -> Option<Vec<ListChange<Instance>>> {
        let Update { before, now } = self.list.next().await?;
        Some(changes(&before, &now))
    }
}

impl Stream for ServiceWatch {
    type Item = Vec<Instance>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Option<Self::Item>> {
        self.list.poll_list(cx)
    }
}

fn changes(before: &[Instance], now: &[Instance]) -> Vec<ListChange<Instance>> {
    let mut changes = Vec::new();
    let remaining: BTreeSet<_> = now.iter().map(identity).collect();
    let mut known = BTreeMap::new();
    for old in before {
        known.insert(identity(old), old);
        if !remaining.contains(&identity(old)) {
            changes.push(ListChange::Removed(old.clone()));
        }
    }
    for new in now {
        match known.get(&identity(new)) {
            None => changes.push(ListChange::Added(new.clone())),
            Some(&old) if old != new => changes.push(ListChange::Changed(new.clone())),
            Some(_) => {}
        }
    }
    changes
}

/// Returns the key that identifies an instance across changes. It includes the session, so a
/// restart yields a new instance.
fn identity(instance: &Instance) -> (Session, &NodeName, &str) {
    (instance.member.session, &instance.member.name, instance.service.id())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn instance(name: &str, started: u64, version: &str) -> Instance {
        let service = chisme_proto::Service::new("billing", 80).with_version(version);
        Instance::new(crate::Member::started(name, started), service)
    }

    #[test]
    fn local_instance_stays_first() {
        let [mut me, b, c] = ["m@h", "b@h", "c@h"].map(|n| instance(n, 1, "1"));
        Arc::make_mut(&mut me.member).is_local = true;
        let context = crate::view::context::NodeContext::new(0);
        for _ in 0..50 {
            let all = vec![me.clone(), b.clone(), c.clone()];
            let found = in_random_order(all, &mut *context.rng());
            assert_eq!(found[0], me);
        }
    }

    #[test]
    fn diff_reports_removed_changed_and_added_instances() {
        let [a, b, c] = ["a@h", "b@h", "c@h"].map(|name| instance(name, 1, "1"));
        let newer = instance("b@h", 1, "2");
        let restarted = instance("c@h", 2, "1");
        let found = changes(&[a.clone(), b, c.clone()], &[newer.clone(), restarted.clone()]);
        let expected = [
            ListChange::Removed(a),
            ListChange::Removed(c),
            ListChange::Changed(newer),
            ListChange::Added(restarted),
        ];
        assert_eq!(found, expected);
    }
}
