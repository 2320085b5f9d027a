//! Wakes the blocking queries whose part of the catalog has changed.
//!
//! One task compares listings for all queries. If each query followed the cluster's events, every
//! join would make a thousand of them rebuild their responses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chisme::internal::{MemberExt, SnapshotExt};
use chisme::{Cluster, Instance, Member, Snapshot};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::catalog::{Catalog, Listing, lacks_records, locality_keys};

/// How long to wait after a change, so that a burst of changes is handled in one pass.
pub(crate) const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(100);

/// How often to look for the changes that have no event, such as that of readiness.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The capacity of the queue of new watchers. Further queries wait for room.
const MAX_QUEUED: usize = 4096;

/// The part of the catalog that a query depends on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    /// The instances of one service.
    Service(String),
    /// The instances of all services.
    Services,
    /// All members, with their services.
    Members,
}

/// The handle to the task. The listeners' connection limits bound the number of watchers.
pub(crate) struct Watchers(mpsc::Sender<Watcher>);

struct Watcher {
    topic: Topic,
    /// The latest listing that gives the query's response.
    seen: Listing,
    /// Dropping this sender wakes the query.
    wake: oneshot::Sender<()>,
}

impl Watchers {
    /// Spawns the task, which runs until the handle is dropped.
    pub(crate) fn start(cluster: Cluster, catalog: Arc<Catalog>) -> Self {
        let (sender, mut queue) = mpsc::channel(MAX_QUEUED);
        tokio::spawn(async move {
            while let Some(first) = queue.recv().await {
                serve(vec![first], &mut queue, &cluster, &catalog).await;
            }
        });
        Self(sender)
    }

    /// Waits until `topic` may differ from how it is in `seen`. Cancel safe.
    pub(crate) async fn changed(&self, topic: Topic, seen: Listing) {
        let (wake, woken) = oneshot::channel();
        _ = self.0.send(Watcher { topic, seen, wake }).await;
        _ = woken.await;
    }
}

/// Follows the catalog until no query waits. An unavailable catalog wakes them all.
async fn serve(
    mut watchers: Vec<Watcher>,
    queue: &mut mpsc::Receiver<Watcher>,
    cluster: &Cluster,
    catalog: &Catalog,
) {
    loop {
        sleep(DEBOUNCE_INTERVAL).await;
        for _ in 0..queue.len() {
            watchers.extend(queue.try_recv());
        }
        // Subscribe before reading the listing. The first event is only the initial snapshot.
        let mut events = cluster.events();
        events.next().await;
        let Ok(listing) = catalog.listing() else { return };
        wake_changed(&mut watchers, &listing);
        if watchers.is_empty() {
            return;
        }
        tokio::select! {
            _ = events.next() => {}
            Some(new) = queue.recv() => watchers.push(new),
            () = sleep(listing.expires_in.unwrap_or(Duration::MAX).min(POLL_INTERVAL)) => {}
        }
    }
}

/// Removes the watchers whose topic has changed, which wakes their queries.
fn wake_changed(watchers: &mut Vec<Watcher>, listing: &Listing) {
    // Most watchers share their snapshot, and many their topic.
    let mut compared = BTreeMap::new();
    watchers.retain_mut(|Watcher { topic, seen, wake }| {
        if wake.is_closed() || seen.is_complete != listing.is_complete {
            return false;
        }
        if Arc::ptr_eq(&seen.snapshot, &listing.snapshot) {
            return true;
        }
        let old = std::mem::replace(&mut seen.snapshot, Arc::clone(&listing.snapshot));
        let is_same = compared.entry((Arc::as_ptr(&old), topic.clone()));
        *is_same.or_insert_with(|| topic.is_same(&old, &listing.snapshot))
    });
}

impl Topic {
    fn is_same(&self, old: &Snapshot, new: &Snapshot) -> bool {
        if !has_same_locality(old, new) {
            return false;
        }
        match self {
            // The query must now report that it does not know the service.
            Self::Service(name) if new.all_instances(name).is_empty() && lacks_records(new) => {
                false
            }
            Self::Service(name) => are_same(old.all_instances(name), new.all_instances(name)),
            Self::Services => {
                let mut services = new.instances_by_service();
                old.instances_by_service().count() == new.instances_by_service().count()
                    && services
                        .all(|(name, instances)| are_same(old.all_instances(name), instances))
            }
            Self::Members => false,
        }
    }
}

/// Returns whether this node still has the tags by which it selects and sorts instances.
fn has_same_locality(old: &Snapshot, new: &Snapshot) -> bool {
    let old_tags = old.local().tags();
    let new_tags = new.local().tags();
    old_tags == new_tags
        || locality_keys(new).iter().all(|key| old_tags.get(key) == new_tags.get(key))
}

fn are_same(old: &[Instance], new: &[Instance]) -> bool {
    if old.len() != new.len() {
        return false;
    }
    let mut pairs = old.iter().zip(new);
    pairs.all(|(old, new)| old.service == new.service && is_same_host(&old.member, &new.member))
}

/// Compares everything about a member that affects an instance, which excludes its other services.
/// This must cover all that the index of a blocking query hashes.
fn is_same_host(old: &Member, new: &Member) -> bool {
    if std::ptr::eq(old, new) {
        return true;
    }
    old.name == new.name
        && old.state == new.state
        && old.is_in_doubt() == new.is_in_doubt()
        && old.is_on_this_host == new.is_on_this_host
        && old.endpoints() == new.endpoints()
        && old.service_ips().eq(new.service_ips())
        && old.tags() == new.tags()
}

#[cfg(test)]
mod tests {
    use chisme::{MemberState, Service};
    use chisme_proto::Record;

    use super::*;

    fn member(name: &str, record: Record) -> Member {
        let mut member = Member::started(name, 1);
        member.set_record(record.into());
        member
    }

    #[test]
    fn watcher_wakes_when_the_same_snapshot_becomes_complete() {
        let snapshot = Arc::new(Snapshot::new(Member::started("a@h", 1), []));
        let seen = Listing { snapshot, is_complete: false, expires_in: None };
        let (wake, _woken) = oneshot::channel();
        let mut watchers = vec![Watcher { topic: Topic::Services, seen: seen.clone(), wake }];
        wake_changed(&mut watchers, &seen);
        assert_eq!(watchers.len(), 1);
        wake_changed(&mut watchers, &Listing { is_complete: true, ..seen });
        assert!(watchers.is_empty());
    }

    #[test]
    fn service_ignores_joins_and_other_services() {
        let local = Member::started("a@h", 1);
        let web = Record::default().with_service(Service::new("Web", 80));
        let host = member("b@h", web.clone());
        let mut suspect = host.clone();
        suspect.state = MemberState::Suspect;
        let mut nearby = host.clone();
        nearby.is_on_this_host = true;
        let old = Snapshot::new(local.clone(), [host.clone()]);
        for (others, has_same_web, has_same_services) in [
            (vec![host.clone(), member("c@h", Record::default())], true, true),
            (vec![member("b@h", web.clone().with_service(Service::new("db", 1)))], true, false),
            (vec![host, member("c@h", web.clone())], false, false),
            (vec![member("b@h", web.with_tags([("zone", "a")].into()))], false, false),
            (vec![suspect], false, false),
            (vec![nearby], false, false),
            (vec![], false, false),
        ] {
            let new = Snapshot::new(local.clone(), others);
            assert_eq!(Topic::Service("web".to_owned()).is_same(&old, &new), has_same_web);
            assert_eq!(Topic::Services.is_same(&old, &new), has_same_services);
        }
    }
}
