//! The service catalog: the cluster's services as DNS and the HTTP API serve them.
//!
//! Clients must not mistake an unknown result for an empty one, so the catalog depends on the
//! node's state:
//!
//! - While the node is joining, the catalog is [`Unavailable`], so proxies keep their backends.
//! - While a restarted node waits for its former peers, it answers only with the instances it has.
//! - While the node is isolated, lost members keep their last known services for the stale timeout.
//!   `select::best` offers them, and those of the peers that are not down yet, only to a query that
//!   finds no other instance.
//! - While another agent restarts, the services that outlive it are offered in the same way.
//! - Otherwise, a down member's services are listed as failing for the down retention period.
//!
//! While any member's record is missing, a service with no known instances is also [`Unavailable`].

pub(crate) mod answers; // the answers that equal queries share
pub(crate) mod versions; // when each part of the catalog has changed

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use chisme::internal::{ClusterExt, MemberExt, SnapshotExt};
use chisme::{
    Cluster, DownReason, Event, Member, MemberState, NodeName, NodeState, NotReady, ServiceStatus,
    Snapshot,
};
use chisme_proto::{RESTART_GRACE, Record, Service, agent_details, agent_details_mut};
use parking_lot::Mutex;

/// How long a previously isolated node waits for the other members to reappear after it first hears
/// from a peer.
const RECONNECT_GRACE: Duration = Duration::from_secs(10);

/// How long a restarted agent answers no query while it waits for its former peers. Those that run
/// find it sooner, and proxies are better off with their old backends than with only this host's.
/// A new agent waits as long for its seeds.
const FORMER_PEERS_GRACE: Duration = Duration::from_secs(8);

/// How long the services of down members stay in the catalog.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Retention {
    /// How long services keep their last known status while this node is isolated.
    pub(crate) stale_timeout: Duration,
    /// How long a down member's services are listed as failing.
    pub(crate) down_retention: Duration,
}

/// The reason the catalog cannot answer a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unavailable {
    #[error("the agent has not joined its cluster, and does not know its services: {0}")]
    NotReady(NotReady),
    #[error(
        "the agent has not met its former peers since its restart, and does not know their services"
    )]
    MissesPeers,
    #[error(
        "the agent knows no such service, but lacks the services of some members: see `chisme status`"
    )]
    LacksRecords,
}

/// A point-in-time view of the catalog.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    /// The cluster snapshot, including departed members that are still retained.
    pub(crate) snapshot: Arc<Snapshot>,
    /// False if the agent has restarted within the stale timeout, and has not met its former peers.
    /// The listed instances are valid, but there may be more.
    pub(crate) is_complete: bool,
    /// The time until a retention period ends, which changes the listing without any event.
    pub(crate) expires_in: Option<Duration>,
}

impl Listing {
    /// Returns the snapshot, or an error if the listing is incomplete.
    pub(crate) fn complete(self) -> Result<Arc<Snapshot>, Unavailable> {
        if self.is_complete { Ok(self.snapshot) } else { Err(Unavailable::MissesPeers) }
    }

    /// Returns the snapshot for a query about one service. An incomplete listing is accepted if it
    /// has an instance of that service.
    pub(crate) fn with_service(self, name: &str) -> Result<Arc<Snapshot>, Unavailable> {
        self.check_known(name)?;
        if self.is_complete || !self.snapshot.instances(name).is_empty() {
            return Ok(self.snapshot);
        }
        Err(Unavailable::MissesPeers)
    }

    /// Fails if the service has no known instances, but could be on a member whose record is
    /// missing.
    pub(crate) fn check_known(&self, name: &str) -> Result<(), Unavailable> {
        if self.snapshot.all_instances(name).is_empty() && lacks_records(&self.snapshot) {
            return Err(Unavailable::LacksRecords);
        }
        Ok(())
    }
}

/// Returns whether a listed member may have services that this agent does not know.
pub(crate) fn lacks_records(snapshot: &Snapshot) -> bool {
    snapshot.members().iter().any(|member| !member.is_record_known)
}

/// Returns the tags by which Consul's `near` sorts: those of `--prefer`, or else the usual ones.
pub(crate) fn locality_keys(snapshot: &Snapshot) -> Vec<String> {
    match snapshot.preference().keys() {
        [] => ["node", "zone", "region"].map(String::from).into(),
        keys => keys.to_vec(),
    }
}

pub(crate) struct Catalog {
    cluster: Cluster,
    retention: Retention,
    history: Mutex<History>,
}

#[derive(PartialEq, Eq)]
enum Knowledge {
    Complete,
    /// The peers from before the agent's restart may have more services.
    Partial,
}

/// The catalog's mutable state. Timestamps come from the node's monotonic clock.
#[derive(Default)]
struct History {
    isolation: Option<Isolation>,
    cached: Option<Cached>,
    /// The records of the departed members that are not listed as they were.
    derived: BTreeMap<NodeName, DerivedRecord>,
}

/// The most recent period during which the node was isolated.
#[derive(Clone, Copy)]
struct Isolation {
    start: SystemTime,
    end: Option<SystemTime>,
}

struct Cached {
    source: Weak<Snapshot>,
    /// The snapshot with the retained down members added. `None` if there are none, in which case
    /// the source snapshot is served unchanged.
    listing: Option<Arc<Snapshot>>,
    expiry: Option<SystemTime>,
}

/// A departed member's record, paired with the copy that the catalog lists.
struct DerivedRecord {
    source: Arc<Record>,
    visibility: Visibility,
    record: Arc<Record>,
}

/// How the catalog lists the services of a departed member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Visibility {
    Hidden,
    LastKnown,
    /// The agent has left. Only the services that may still answer are listed.
    RestartingAfterLeave,
    /// The agent has crashed. The services that may still answer keep their status, and the others
    /// are failing.
    RestartingAfterCrash,
    Failing,
}

impl Catalog {
    /// Creates a catalog and spawns a task that tracks the node's state until the node stops.
    pub(crate) fn follow(cluster: &Cluster, retention: Retention) -> Arc<Self> {
        let catalog = Self { cluster: cluster.clone(), retention, history: Mutex::default() };
        let catalog = Arc::new(catalog);
        let follower = Arc::downgrade(&catalog);
        let mut events = cluster.events();
        tokio::spawn(async move {
            while let Some(event) = events.next().await
                && let Some(catalog) = follower.upgrade()
            {
                if matches!(event, Event::CutOff | Event::Reconnected | Event::Snapshot(_)) {
                    let mut history = catalog.history.lock();
                    let (state, since) = catalog.cluster.state_since();
                    history.follow_state(state, since);
                }
            }
        });
        catalog
    }

    /// Returns a snapshot for display, including retained down members. Works even if the node is
    /// not ready.
    pub(crate) fn overview(&self) -> Arc<Snapshot> {
        let mut history = self.history.lock();
        let (state, since) = self.cluster.state_since();
        history.follow_state(state, since);
        history.listing(self.cluster.snapshot(), self.retention, self.cluster.now())
    }

    /// Returns the current listing, or fails immediately if the node knows too little.
    pub(crate) fn listing(&self) -> Result<Listing, Unavailable> {
        // Check first because a snapshot taken while joining may lack members.
        let is_complete = self.knowledge()? == Knowledge::Complete;
        let snapshot = self.cluster.snapshot();
        // Check again because a node that has just stopped is missing from its own snapshot.
        self.knowledge()?;
        let mut history = self.history.lock();
        let (state, since) = self.cluster.state_since();
        history.follow_state(state, since);
        let now = self.cluster.now();
        let snapshot = history.listing(snapshot, self.retention, now);
        let expires_in = history.expiry().map(|expiry| elapsed(now, expiry));
        Ok(Listing { snapshot, is_complete, expires_in })
    }

    /// Returns how much the node knows, or fails if it should answer no query at all.
    fn knowledge(&self) -> Result<Knowledge, Unavailable> {
        let connectivity = self.cluster.connectivity();
        if !connectivity.misses_former_peers {
            return match connectivity.not_ready {
                None => Ok(Knowledge::Complete),
                Some(why) => Err(Unavailable::NotReady(why)),
            };
        }
        let uptime = elapsed(self.cluster.snapshot().local().since, self.cluster.now());
        match connectivity.not_ready {
            None if uptime >= self.retention.stale_timeout => Ok(Knowledge::Complete),
            Some(why) if uptime < FORMER_PEERS_GRACE => Err(Unavailable::NotReady(why)),
            _ => Ok(Knowledge::Partial),
        }
    }
}

impl History {
    fn follow_state(&mut self, state: NodeState, since: SystemTime) {
        let open = self.isolation.as_mut().filter(|isolation| isolation.end.is_none());
        match (open, state == NodeState::CutOff) {
            (None, true) => {
                // Resume the previous isolation if it only just ended, because the members have not
                // had time to come back.
                let recent = self.isolation.filter(|last| last.is_in_grace(since));
                let start = recent.map_or(since, |last| last.start);
                self.isolation = Some(Isolation { start, end: None });
            }
            (Some(isolation), false) => isolation.end = Some(since),
            _ => return,
        }
        self.cached = None;
    }

    /// Returns `snapshot`, extended with the departed members that are still retained.
    fn listing(
        &mut self,
        snapshot: Arc<Snapshot>,
        retention: Retention,
        now: SystemTime,
    ) -> Arc<Snapshot> {
        if let Some(cached) = &self.cached
            && cached.source.ptr_eq(&Arc::downgrade(&snapshot))
            && cached.expiry.is_none_or(|expiry| now < expiry)
        {
            return cached.listing.clone().unwrap_or(snapshot);
        }
        let previous = self.cached.take().and_then(|cached| cached.listing);
        let down = self.retained_members(&snapshot, retention, now);
        let expiry = self.next_expiry(&down, retention, now);
        let mut listing = None;
        if !down.is_empty() {
            let previous = previous.as_ref().unwrap_or(&snapshot);
            listing = Some(Arc::new(snapshot.with_listed(down, previous)));
        }
        let source = Arc::downgrade(&snapshot);
        self.cached = Some(Cached { source, listing: listing.clone(), expiry });
        listing.unwrap_or(snapshot)
    }

    /// Returns the time at which the latest listing becomes outdated.
    fn expiry(&self) -> Option<SystemTime> {
        self.cached.as_ref()?.expiry
    }

    /// Returns the next time at which the visibility of a retained member may change.
    fn next_expiry(
        &self,
        retained: &[Member],
        retention: Retention,
        now: SystemTime,
    ) -> Option<SystemTime> {
        let mut deadlines = Vec::new();
        for member in retained {
            deadlines.extend(member.since.checked_add(retention.down_retention));
            if may_be_restarting(member, now) {
                deadlines.push(member.since + RESTART_GRACE);
            }
        }
        if let Some(isolation) = self.isolation {
            deadlines.extend(isolation.start.checked_add(retention.stale_timeout));
            deadlines.extend(isolation.end.map(|end| end + RECONNECT_GRACE));
        }
        deadlines.into_iter().filter(|deadline| *deadline > now).min()
    }

    /// Returns the departed members that stay in the catalog, with the records to list for them.
    fn retained_members(
        &mut self,
        snapshot: &Snapshot,
        retention: Retention,
        now: SystemTime,
    ) -> Vec<Member> {
        let mut reusable = std::mem::take(&mut self.derived);
        let mut retained = Vec::new();
        for member in snapshot.departed() {
            match self.visibility(member, retention, now) {
                Visibility::Hidden => {}
                Visibility::LastKnown => retained.push(member.clone()),
                visibility => {
                    let derived = match reusable.remove(&member.name) {
                        Some(known) if known.is_for(member.record(), visibility) => known,
                        _ => DerivedRecord::new(member.record(), visibility),
                    };
                    let mut member = member.clone();
                    member.set_record(Arc::clone(&derived.record));
                    self.derived.insert(member.name.clone(), derived);
                    retained.push(member);
                }
            }
        }
        retained
    }

    fn visibility(&self, member: &Member, retention: Retention, now: SystemTime) -> Visibility {
        if member.state == MemberState::Left && may_be_restarting(member, now) {
            return Visibility::RestartingAfterLeave;
        }
        let may_have_services = !member.record().services.is_empty() || !member.is_record_known;
        if member.state != MemberState::Down || !may_have_services {
            return Visibility::Hidden;
        }
        if self.isolation.is_some_and(|isolation| isolation.explains(member.since, retention, now))
        {
            return Visibility::LastKnown;
        }
        if may_be_restarting(member, now) {
            return Visibility::RestartingAfterCrash;
        }
        if !member.is_record_known || elapsed(member.since, now) >= retention.down_retention {
            return Visibility::Hidden;
        }
        Visibility::Failing
    }
}

/// Returns whether a departed member is an agent that has just stopped on a host that is up, and
/// has a service that may still answer.
fn may_be_restarting(member: &Member, now: SystemTime) -> bool {
    if member.is_local || member.is_forgotten || elapsed(member.since, now) >= RESTART_GRACE {
        return false;
    }
    let reason = member.down_cause.as_ref().map(|cause| cause.reason);
    let has_exited = matches!(reason, Some(DownReason::ProcessExited | DownReason::Restarted));
    if member.state != MemberState::Left && !has_exited {
        return false;
    }
    member.services().any(serves_without_agent)
}

const fn serves_without_agent(service: &Service) -> bool {
    agent_details(service).outlives_node && service.status().accepts_requests()
}

impl DerivedRecord {
    fn new(source: &Arc<Record>, visibility: Visibility) -> Self {
        let mut record = Record::default().with_tags(source.tags.clone());
        record.maintenance.clone_from(&source.maintenance);
        for service in source.services.values() {
            let listed = match visibility {
                Visibility::RestartingAfterLeave | Visibility::RestartingAfterCrash
                    if serves_without_agent(service) =>
                {
                    service.clone()
                }
                Visibility::RestartingAfterLeave => continue,
                _ => {
                    let mut failing = service.clone().with_status(ServiceStatus::Failing);
                    agent_details_mut(&mut failing).reason = Some("its member is down".into());
                    failing
                }
            };
            record.services.insert(listed);
        }
        Self { source: Arc::clone(source), visibility, record: Arc::new(record) }
    }

    fn is_for(&self, source: &Arc<Record>, visibility: Visibility) -> bool {
        Arc::ptr_eq(&self.source, source) && self.visibility == visibility
    }
}

impl Isolation {
    /// Returns whether a member that was marked down at `down_since` may only appear down because
    /// of this isolation.
    fn explains(self, down_since: SystemTime, retention: Retention, now: SystemTime) -> bool {
        if down_since < self.start || elapsed(self.start, now) >= retention.stale_timeout {
            return false;
        }
        self.end.is_none_or(|end| down_since <= end) && self.is_in_grace(now)
    }

    fn is_in_grace(self, now: SystemTime) -> bool {
        self.end.is_none_or(|end| elapsed(end, now) < RECONNECT_GRACE)
    }
}

fn elapsed(since: SystemTime, now: SystemTime) -> Duration {
    now.duration_since(since).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use chisme_proto::variants;

    use super::*;

    fn outliving(mut service: Service) -> Service {
        agent_details_mut(&mut service).outlives_node = true;
        service
    }

    const RETENTION: Retention = Retention {
        stale_timeout: Duration::from_secs(300),
        down_retention: Duration::from_secs(3_600),
    };

    /// Returns an empty history, and a snapshot whose only service is on a member that went down at
    /// the Unix epoch.
    fn history() -> (History, Arc<Snapshot>) {
        let mut member = Member::started("b@h", 0);
        member.set_record(Record::default().with_service(Service::new("web", 80)).into());
        member.state = MemberState::Down;
        (History::default(), Arc::new(Snapshot::new(Member::started("a@h", 0), [member])))
    }

    #[test]
    fn unknown_record_makes_only_unknown_services_unavailable() {
        let [me, mut known, mut unknown] =
            ["a@h", "b@h", "c@h"].map(|name| Member::started(name, 0));
        let draining = Service::new("web", 80).with_status(ServiceStatus::Draining);
        known.set_record(Record::default().with_service(draining).into());
        unknown.is_record_known = false;
        let snapshot = Arc::new(Snapshot::new(me, [known, unknown]));
        let listing = Listing { snapshot, is_complete: true, expires_in: None };
        assert_eq!(listing.clone().with_service("db").err(), Some(Unavailable::LacksRecords));
        assert!(listing.clone().with_service("web").is_ok() && listing.complete().is_ok());
    }

    #[test]
    fn isolated_node_retains_members_with_unknown_records() {
        let mut member = Member::started("b@h", 0);
        member.is_record_known = false;
        member.state = MemberState::Down;
        let snapshot = Arc::new(Snapshot::new(Member::started("a@h", 0), [member]));
        let (mut history, start) = (History::default(), SystemTime::UNIX_EPOCH);
        assert!(!lacks_records(&history.listing(Arc::clone(&snapshot), RETENTION, start)));
        history.follow_state(NodeState::CutOff, start);
        assert!(lacks_records(&history.listing(snapshot, RETENTION, start)));
    }

    #[test]
    fn down_member_is_indexed_again_only_when_its_record_changes() {
        let (mut history, snapshot) = history();
        let start = SystemTime::UNIX_EPOCH;
        let first = history.listing(Arc::clone(&snapshot), RETENTION, start);

        let mut down = snapshot.departed()[0].clone();
        let others = [down.clone(), Member::started("c@h", 0)];
        let grown = Arc::new(Snapshot::new(snapshot.local().clone(), others));
        let second = history.listing(grown, RETENTION, start);
        assert_eq!(second.members().len(), 3);
        assert!(std::ptr::eq(first.all_instances("web"), second.all_instances("web")));

        down.set_record(Record::default().with_service(Service::new("web", 81)).into());
        let changed = Arc::new(Snapshot::new(snapshot.local().clone(), [down]));
        let third = history.listing(changed, RETENTION, start);
        assert_eq!(third.all_instances("web")[0].service.port(), 81);
    }

    #[test]
    fn listing_expires_at_the_end_of_each_retention_period() {
        let (mut history, snapshot) = history();
        let start = SystemTime::UNIX_EPOCH;
        history.follow_state(NodeState::CutOff, start);
        let mut now = start;
        for period in [Some(RETENTION.stale_timeout), Some(RETENTION.down_retention), None] {
            history.listing(Arc::clone(&snapshot), RETENTION, now);
            assert_eq!(history.expiry(), period.map(|period| start + period));
            now = history.expiry().unwrap_or(now);
        }
    }

    fn status(
        history: &mut History,
        snapshot: &Arc<Snapshot>,
        at: SystemTime,
    ) -> Option<ServiceStatus> {
        let listing = history.listing(Arc::clone(snapshot), RETENTION, at);
        Some(listing.services().get("web")?[0].service.status())
    }

    #[test]
    fn down_member_services_are_failing_until_retention_expires() {
        let (mut history, snapshot) = history();
        let start = SystemTime::UNIX_EPOCH;
        assert_eq!(status(&mut history, &snapshot, start), Some(ServiceStatus::Failing));
        assert_eq!(status(&mut history, &snapshot, start + RETENTION.down_retention), None);
    }

    /// Returns an agent that departed at the Unix epoch: it has left, or is down for `reason`.
    fn departed_agent(reason: Option<DownReason>) -> Member {
        let drained = Service::new("drained", 80).with_status(ServiceStatus::Draining);
        let mut agent = Member::started("b@h", 0)
            .with_service(outliving(Service::new("web", 80)))
            .with_service(outliving(drained))
            .with_service(Service::new("leader", 80));
        agent.state = if reason.is_some() { MemberState::Down } else { MemberState::Left };
        agent.down_cause = reason.map(|reason| variants::down_cause(reason, Duration::ZERO));
        agent
    }

    fn offered(listing: &Snapshot) -> Vec<String> {
        let mut offered = Vec::new();
        for (name, _) in listing.instances_by_service() {
            for instance in listing.instances(name) {
                offered.push(format!("{name} on {}", instance.member.name.local()));
            }
        }
        offered
    }

    #[test]
    fn service_that_outlives_its_agent_is_offered_for_7_s_after_a_leave_or_an_exit() {
        let start = SystemTime::UNIX_EPOCH;
        let end = start + Duration::from_secs(7);
        for reason in [None, Some(DownReason::ProcessExited), Some(DownReason::Restarted)] {
            let snapshot = Snapshot::new(Member::started("a@h", 0), [departed_agent(reason)]);
            let (mut history, snapshot) = (History::default(), Arc::new(snapshot));
            let before_end = end - Duration::from_millis(1);
            let listing = history.listing(Arc::clone(&snapshot), RETENTION, before_end);
            assert_eq!(offered(&listing), ["web on b"], "{reason:?}");
            assert_eq!(history.expiry(), Some(end));

            let listing = history.listing(snapshot, RETENTION, end);
            assert!(offered(&listing).is_empty(), "{reason:?}");
            assert_eq!(listing.all_instances("web").is_empty(), reason.is_none());
        }
    }

    #[test]
    fn instance_of_a_restarting_agent_yields_to_any_other_instance() {
        let local = Member::started("a@h", 0).with_service(Service::new("web", 80));
        let snapshot = Arc::new(Snapshot::new(local, [departed_agent(None)]));
        let listing = History::default().listing(snapshot, RETENTION, SystemTime::UNIX_EPOCH);
        assert_eq!(offered(&listing), ["web on a"]);
    }

    #[test]
    fn dead_frozen_or_forgotten_agent_is_not_taken_for_a_restarting_one() {
        let mut forgotten = departed_agent(None);
        forgotten.is_forgotten = true;
        let dead = departed_agent(Some(DownReason::NoResponse));
        for agent in [forgotten, dead, departed_agent(Some(DownReason::Frozen))] {
            let snapshot = Arc::new(Snapshot::new(Member::started("a@h", 0), [agent]));
            let listing = History::default().listing(snapshot, RETENTION, SystemTime::UNIX_EPOCH);
            assert!(offered(&listing).is_empty());
        }
    }

    #[test]
    fn cut_off_node_keeps_its_last_view_for_the_stale_timeout() {
        let (mut history, snapshot) = history();
        let start = SystemTime::UNIX_EPOCH;
        history.follow_state(NodeState::CutOff, start);
        assert_eq!(status(&mut history, &snapshot, start), Some(ServiceStatus::Running));
        let late = start + RETENTION.stale_timeout;
        assert_eq!(status(&mut history, &snapshot, late), Some(ServiceStatus::Failing));
    }

    #[test]
    fn members_have_time_to_return_after_a_reconnect() {
        let (mut history, snapshot) = history();
        let start = SystemTime::UNIX_EPOCH;
        history.follow_state(NodeState::CutOff, start);
        history.follow_state(NodeState::Joined, start);
        assert_eq!(status(&mut history, &snapshot, start), Some(ServiceStatus::Running));
        let late = start + RECONNECT_GRACE;
        assert_eq!(status(&mut history, &snapshot, late), Some(ServiceStatus::Failing));
    }

    #[test]
    fn flapping_isolation_keeps_the_last_view() {
        let (mut history, snapshot) = history();
        let start = SystemTime::UNIX_EPOCH;
        history.follow_state(NodeState::CutOff, start);
        history.follow_state(NodeState::Joined, start);
        let later = start + RECONNECT_GRACE / 2;
        history.follow_state(NodeState::CutOff, later);
        assert_eq!(status(&mut history, &snapshot, later), Some(ServiceStatus::Running));
    }

    #[test]
    fn member_that_was_down_before_the_isolation_stays_failing() {
        let (mut history, snapshot) = history();
        let start = SystemTime::UNIX_EPOCH;
        let later = start + Duration::from_secs(1);
        history.follow_state(NodeState::CutOff, later);
        assert_eq!(status(&mut history, &snapshot, later), Some(ServiceStatus::Failing));
    }
}
