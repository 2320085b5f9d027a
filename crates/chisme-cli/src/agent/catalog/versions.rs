//! Tracks when each part of the catalog changes.
//!
//! A scope keeps its [`Version`] until something in it changes. Shared answers are valid for one
//! version, and blocking queries wait for its end. Each change is compared once for all queries, so
//! a query costs nothing while its scope stays the same.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use chisme::internal::{ClusterExt, SnapshotExt};
use chisme::{Cluster, Instance, Member, Snapshot};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::{Listing, Unavailable, lacks_records, locality_keys};
use crate::services::desired::check_changes::CheckChanges;
use crate::services::desired::state::DesiredState;
use crate::services::registry::handle::Registry;

/// How long to wait after a change, so that a burst of changes is handled in one pass.
pub(crate) const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(100);

/// How often to look for the changes that have no event, such as that of readiness.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The part of the catalog that a query depends on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// The instances of the service with this lowercase name, and their local checks.
    Service(String),
    /// The instances of all services.
    Services,
    /// All members with their services, and all local checks.
    Members,
}

/// Everything that an answer is computed from.
#[derive(Clone)]
pub(crate) struct View {
    pub(crate) listing: Listing,
    /// This node's own services, with their checks.
    pub(crate) local: Arc<DesiredState>,
}

/// The time between two changes of a scope. The channel closes at its end.
#[derive(Clone)]
pub(crate) struct Version(watch::Receiver<()>);

/// The version of each scope that queries depend on. The limits on connections and on shared
/// answers bound their number.
pub(crate) struct Versions {
    tracker: Arc<Tracker>,
    /// Starts the task that follows the catalog.
    start: mpsc::Sender<()>,
}

struct Tracker {
    cluster: Cluster,
    registry: Registry,
    table: Mutex<Table>,
    /// Each waiting query holds a clone.
    waiting: Arc<()>,
}

#[derive(Default)]
struct Table {
    /// The latest view, for which all of `current` are valid.
    seen: Option<View>,
    current: BTreeMap<Scope, watch::Sender<()>>,
}

impl Versions {
    /// Spawns a task that follows the catalog while queries wait, until the result is dropped.
    pub(crate) fn start(cluster: Cluster, registry: Registry) -> Self {
        let tracker =
            Tracker { cluster, registry, table: Mutex::default(), waiting: Arc::default() };
        let tracker = Arc::new(tracker);
        let (start, mut starts) = mpsc::channel(1);
        let follower = Arc::clone(&tracker);
        tokio::spawn(async move {
            while starts.recv().await.is_some() {
                follower.follow().await;
            }
        });
        Self { tracker, start }
    }

    /// Returns the current view, and the version that `scope` has in it.
    pub(crate) fn current(&self, scope: &Scope) -> Result<(View, Version), Unavailable> {
        let mut table = self.tracker.table.lock();
        let view = self.tracker.refresh(&mut table)?;
        Ok((view, table.of(scope)))
    }

    /// Waits until `version` has ended, but at least for [`DEBOUNCE_INTERVAL`]. Cancel safe.
    pub(crate) async fn changed(&self, mut version: Version) {
        let _waiting = Arc::clone(&self.tracker.waiting);
        // A full channel starts the task too.
        _ = self.start.try_send(());
        // Any other query may end the version, so the task's debounce does not limit this one.
        sleep(DEBOUNCE_INTERVAL).await;
        _ = version.0.changed().await;
    }
}

impl Scope {
    pub(crate) fn service(name: &str) -> Self {
        Self::Service(name.to_ascii_lowercase())
    }
}

impl View {
    pub(crate) const fn snapshot(&self) -> &Arc<Snapshot> {
        &self.listing.snapshot
    }
}

impl Version {
    pub(crate) fn has_ended(&self) -> bool {
        self.0.has_changed().is_err()
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.0.same_channel(&other.0)
    }

    /// Returns a version that lasts until the sender is dropped.
    #[cfg(test)]
    pub(crate) fn begin() -> (watch::Sender<()>, Self) {
        let (sender, receiver) = watch::channel(());
        (sender, Self(receiver))
    }
}

impl Tracker {
    /// Ends the versions of changed scopes, until no query waits.
    async fn follow(&self) {
        while Arc::strong_count(&self.waiting) > 1 {
            // Subscribe before reading the view. The first event is only the initial snapshot.
            let mut states = self.registry.subscribe();
            let mut events = self.cluster.events();
            events.next().await;
            let expires_in = match self.refresh(&mut self.table.lock()) {
                Ok(view) => self.time_until_expiry(view.snapshot()),
                Err(_) => Some(Duration::ZERO),
            };
            tokio::select! {
                _ = events.next() => {}
                _ = states.changed() => {}
                () = sleep(expires_in.unwrap_or(Duration::MAX).min(POLL_INTERVAL)) => {}
            }
            drop(events);
            sleep(DEBOUNCE_INTERVAL).await;
        }
    }

    /// Returns how long it is until the node replaces `snapshot` without an event.
    fn time_until_expiry(&self, snapshot: &Snapshot) -> Option<Duration> {
        let now = self.cluster.connectivity().now.duration_since(UNIX_EPOCH).unwrap_or_default();
        Some(snapshot.retained().expires?.saturating_sub(now))
    }

    /// Reads the current view, and ends the versions of the scopes that have changed. The lock on
    /// `versions` keeps the views in order.
    fn refresh(&self, table: &mut Table) -> Result<View, Unavailable> {
        let listing = Listing::of(&self.cluster).inspect_err(|_| table.current.clear())?;
        let view = View { listing, local: self.registry.state() };
        table.advance_to(view.clone());
        Ok(view)
    }
}

impl Table {
    fn of(&mut self, scope: &Scope) -> Version {
        if let Some(sender) = self.current.get(scope) {
            return Version(sender.subscribe());
        }
        self.current.retain(|_, sender| !sender.is_closed());
        let (sender, receiver) = watch::channel(());
        self.current.insert(scope.clone(), sender);
        Version(receiver)
    }

    fn advance_to(&mut self, new: View) {
        let Some(old) = self.seen.replace(new.clone()) else { return };
        if old.listing.is_complete != new.listing.is_complete
            || !has_same_locality(old.snapshot(), new.snapshot())
        {
            return self.current.clear();
        }
        if !Arc::ptr_eq(old.snapshot(), new.snapshot()) {
            self.current
                .retain(|scope, _| scope.has_same_instances(old.snapshot(), new.snapshot()));
            if lacks_records(new.snapshot()) {
                self.current.retain(|scope, _| !scope.is_unlisted(new.snapshot()));
            }
        }
        if !Arc::ptr_eq(&old.local, &new.local) {
            let changes = CheckChanges::between(&old.local, &new.local);
            self.current.retain(|scope, _| !scope.has_any_of(&changes, new.snapshot()));
        }
    }
}

impl Scope {
    /// Returns whether this is a service without instances. While a record is missing, its queries
    /// must report that they do not know it.
    fn is_unlisted(&self, snapshot: &Snapshot) -> bool {
        matches!(self, Self::Service(name) if snapshot.listed_instances(name).is_empty())
    }

    fn has_same_instances(&self, old: &Snapshot, new: &Snapshot) -> bool {
        match self {
            Self::Service(name) => {
                are_same(old.all_instances(name), new.all_instances(name))
                    && has_same_departed(old, new, name)
            }
            Self::Services if !has_same_viewpoint(old, new) => false,
            Self::Services if old.retained().members != new.retained().members => false,
            Self::Services => {
                let names = new.listed_services();
                names == old.listed_services()
                    && names
                        .iter()
                        .all(|name| are_same(old.all_instances(name), new.all_instances(name)))
            }
            Self::Members => false,
        }
    }

    fn has_any_of(&self, changes: &CheckChanges, snapshot: &Snapshot) -> bool {
        match self {
            Self::Service(name) if changes.services.contains(name) => true,
            // A check of the node applies to each of its instances.
            Self::Service(name) => {
                changes.has_node_checks
                    && snapshot.all_instances(name).iter().any(|one| one.member.is_local)
            }
            Self::Services => false,
            Self::Members => changes.has_node_checks || !changes.services.is_empty(),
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

/// Returns whether equal departed members are listed in the same way in both snapshots.
fn has_same_viewpoint(old: &Snapshot, new: &Snapshot) -> bool {
    let old = old.retained();
    let new = new.retained();
    let has_expired = old.expires.is_some_and(|expires| expires <= new.viewpoint.now);
    !has_expired && old.viewpoint.isolation == new.viewpoint.isolation
}

/// Returns whether both snapshots list the same instances of a service on departed members.
fn has_same_departed(old: &Snapshot, new: &Snapshot, service: &str) -> bool {
    let departed = departed_instances(old, service);
    are_same(&departed, &departed_instances(new, service))
        && (departed.is_empty() || has_same_viewpoint(old, new))
}

fn departed_instances(snapshot: &Snapshot, service: &str) -> Vec<Instance> {
    if snapshot.retained().members.is_empty() {
        return Vec::new();
    }
    let listed = snapshot.listed_instances(service).into_iter();
    listed.filter(|one| !one.member.state.is_up()).cloned().collect()
}

fn are_same(old: &[Instance], new: &[Instance]) -> bool {
    // Snapshots share the list of a service until one of its members changes.
    if std::ptr::eq(old, new) {
        return true;
    }
    if old.len() != new.len() {
        return false;
    }
    old.iter().zip(new).all(|(old, new)| old == new && has_same_departure(&old.member, &new.member))
}

/// Compares what an answer shows of a member, although it does not make its instances differ.
fn has_same_departure(old: &Member, new: &Member) -> bool {
    old.state.is_up() || (old.since, &old.down_cause) == (new.since, &new.down_cause)
}

#[cfg(test)]
mod tests {
    use chisme::internal::Record;
    use chisme::test_util::{MemberFixture, SnapshotFixture};
    use chisme::{MemberState, Service};

    use super::*;

    fn member(name: &str, record: Record) -> Member {
        let mut member = Member::started(name, 1);
        member.set_record(record.into());
        member
    }

    #[test]
    fn version_ends_when_the_same_snapshot_becomes_complete() {
        let snapshot = Arc::new(Snapshot::new(Member::started("a@h", 1), []));
        let listing = Listing { snapshot, is_complete: false };
        let mut view = View { listing, local: Arc::default() };
        let mut table = Table::default();
        table.advance_to(view.clone());
        let version = table.of(&Scope::Services);
        table.advance_to(view.clone());
        assert!(!version.has_ended());
        view.listing.is_complete = true;
        table.advance_to(view);
        assert!(version.has_ended());
    }

    #[test]
    fn scopes_without_a_query_are_forgotten() {
        let mut table = Table::default();
        let _held = table.of(&Scope::Services);
        for number in 0..100 {
            table.of(&Scope::service(&number.to_string()));
        }
        assert_eq!(table.current.len(), 2);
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
            assert_eq!(Scope::service("web").has_same_instances(&old, &new), has_same_web);
            assert_eq!(Scope::Services.has_same_instances(&old, &new), has_same_services);
        }
    }
}
