//! The service catalog: the cluster's services as DNS and the HTTP API serve them.
//!
//! An unknown result must not look like an empty one, so the catalog depends on the node's state:
//!
//! | state | the catalog |
//! |---|---|
//! | joining | is [`Unavailable`], so proxies keep their current backends |
//! | cut off | keeps lost members, with their last known services, for the stale timeout |
//! | otherwise | lists the services of a member that is down as failing, for the down retention |

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chisme::{
    Cluster, Event, Member, MemberState, NodeName, NodeState, NotReady, Record, ServiceStatus,
    Session, Snapshot,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::desired::record::FAILURE_KEY;

/// After its join, a node is synced as soon as a probe shows the same digest. In a cluster that keeps changing, none may.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the other members may take to return after the first one has answered a node that was cut off.
const RECONNECT_GRACE: Duration = Duration::from_secs(10);

/// A listing with members that are down is made again after this time, because their times may have passed.
const LISTING_LIFETIME: Duration = Duration::from_secs(1);

/// How long the services of members that are down stay in the catalog.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Retention {
    /// As they were, while this node is cut off.
    pub(crate) stale_timeout: Duration,
    /// As failing.
    pub(crate) down_retention: Duration,
    /// When the agent started, if it had peers before. It misses them for the stale timeout.
    pub(crate) restarted: Option<Instant>,
}

/// The agent does not know the services of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unavailable {
    #[error("the agent has not joined its cluster, and does not know its services: {0}")]
    NotReady(NotReady),
    #[error("the agent has started recently, and does not know all services of its cluster yet")]
    Syncing,
}

/// The catalog at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    /// Its members include those that are down and still listed.
    pub(crate) snapshot: Arc<Snapshot>,
    /// False for a moment after the join, and while former peers are missing. The instances are real then, but others may be missing.
    pub(crate) is_complete: bool,
}

impl Listing {
    /// Returns the snapshot for an answer that must not leave anything out.
    pub(crate) fn complete(self) -> Result<Arc<Snapshot>, Unavailable> {
        if self.is_complete { Ok(self.snapshot) } else { Err(Unavailable::Syncing) }
    }

    /// Returns the snapshot for an answer about one service. Some of its instances are better than none.
    pub(crate) fn with_service(self, name: &str) -> Result<Arc<Snapshot>, Unavailable> {
        if self.is_complete || !self.snapshot.instances(name).is_empty() {
            return Ok(self.snapshot);
        }
        Err(Unavailable::Syncing)
    }
}

pub(crate) struct Catalog {
    cluster: Cluster,
    retention: Retention,
    history: Mutex<History>,
}

/// What the snapshot of the node no longer has.
#[derive(Default)]
struct History {
    /// The last record of each member that had services. The member table bounds it.
    records: BTreeMap<NodeName, LastRecord>,
    /// Since when the node has members. None while it is joining, or the first one.
    joined: Option<Instant>,
    /// Whether the node was the first one, so that it has answered for its cluster before.
    was_first: bool,
    isolation: Option<Isolation>,
    cached: Option<Cached>,
}

struct LastRecord {
    session: Session,
    record: Arc<Record>,
    /// None while the member is up.
    down_since: Option<Instant>,
}

/// The last time that the node was cut off.
#[derive(Clone, Copy)]
struct Isolation {
    start: Instant,
    end: Option<Instant>,
}

struct Cached {
    source: Weak<Snapshot>,
    listing: Arc<Snapshot>,
    made: Instant,
}

impl Catalog {
    /// Returns the catalog of a node, and keeps it up to date until the node stops.
    pub(crate) fn follow(cluster: &Cluster, retention: Retention) -> Arc<Self> {
        let catalog = Self { cluster: cluster.clone(), retention, history: Mutex::default() };
        let catalog = Arc::new(catalog);
        let follower = Arc::downgrade(&catalog);
        let mut events = cluster.events();
        tokio::spawn(async move {
            while let Some(event) = events.next().await
                && let Some(catalog) = follower.upgrade()
            {
                catalog.note(&event);
            }
        });
        catalog
    }

    /// Returns the present catalog. It never waits.
    pub(crate) fn listing(&self) -> Result<Listing, Unavailable> {
        // A node that stops meanwhile is missing from its own snapshot.
        let snapshot = self.cluster.snapshot();
        let now = Instant::now();
        let mut history = self.history.lock();
        history.follow_state(self.cluster.state(), now);
        self.cluster.readiness().map_err(Unavailable::NotReady)?;
        let is_settled = history.joined.is_none_or(|joined| now - joined >= SYNC_TIMEOUT);
        let Retention { restarted, stale_timeout, .. } = self.retention;
        let misses_peers =
            history.joined.is_none() && restarted.is_some_and(|at| now - at < stale_timeout);
        let is_synced = is_settled || history.was_first || self.cluster.is_synced();
        let is_complete = is_synced && !misses_peers;
        Ok(Listing { snapshot: history.listing(snapshot, self.retention, now), is_complete })
    }

    fn note(&self, event: &Event) {
        let snapshot = self.cluster.snapshot();
        let now = Instant::now();
        let mut history = self.history.lock();
        history.follow_state(self.cluster.state(), now);
        match event {
            // The event may be older than the snapshot.
            Event::Up(member) | Event::Updated(member) => {
                if let Some(member) = snapshot.member(&member.name) {
                    history.remember(member);
                }
            }
            Event::Snapshot(_) => {
                snapshot.others().for_each(|member| history.remember(member));
                history.note_departures(&snapshot, now);
            }
            Event::Down(_) | Event::Left(_) => history.note_departures(&snapshot, now),
            _ => {}
        }
    }
}

impl History {
    fn follow_state(&mut self, state: NodeState, now: Instant) {
        match state {
            NodeState::Joining => (self.joined, self.was_first) = (None, false),
            NodeState::First => self.was_first = true,
            NodeState::Joined | NodeState::CutOff => _ = self.joined.get_or_insert(now),
        }
        let open = self.isolation.as_mut().filter(|isolation| isolation.end.is_none());
        match (open, state == NodeState::CutOff) {
            (None, true) => {
                // One answer between two isolations has not brought the members back.
                let recent = self.isolation.filter(|last| last.is_in_grace(now));
                let start = recent.map_or(now, |last| last.start);
                self.isolation = Some(Isolation { start, end: None });
            }
            (Some(isolation), false) => isolation.end = Some(now),
            _ => return,
        }
        self.cached = None;
    }

    fn remember(&mut self, member: &Member) {
        if member.is_local || member.record.services.is_empty() {
            self.records.remove(&member.name);
            return;
        }
        let record = Arc::clone(&member.record);
        let last = LastRecord { session: member.session, record, down_since: None };
        self.records.insert(member.name.clone(), last);
    }

    /// Notes who is down, and forgets the members that have left or are no longer known.
    fn note_departures(&mut self, snapshot: &Snapshot, now: Instant) {
        self.records.retain(|name, last| {
            if snapshot.member(name).is_some() {
                return true;
            }
            last.down_since.get_or_insert(now);
            let departed = snapshot.departed();
            let place = departed.binary_search_by(|member| member.name.cmp(name));
            place.is_ok_and(|place| departed[place].state == MemberState::Down)
        });
    }

    /// Returns `snapshot` with the members that are down and still listed.
    fn listing(
        &mut self,
        snapshot: Arc<Snapshot>,
        retention: Retention,
        now: Instant,
    ) -> Arc<Snapshot> {
        if let Some(cached) = self.cached.take()
            && cached.source.ptr_eq(&Arc::downgrade(&snapshot))
            && now - cached.made < LISTING_LIFETIME
        {
            return Arc::clone(&self.cached.insert(cached).listing);
        }
        let mut down = Vec::new();
        for member in snapshot.departed() {
            if let Some(record) = self.record_of(member, retention, now) {
                let mut member = member.clone();
                member.record = record;
                down.push(member);
            }
        }
        if down.is_empty() {
            return snapshot;
        }
        let mut listing = Snapshot::clone(&snapshot);
        listing.keep_listed(down);
        let cached =
            Cached { source: Arc::downgrade(&snapshot), listing: Arc::new(listing), made: now };
        Arc::clone(&self.cached.insert(cached).listing)
    }

    /// Returns the record with which a departed member is listed.
    fn record_of(
        &self,
        member: &Member,
        retention: Retention,
        now: Instant,
    ) -> Option<Arc<Record>> {
        let last = self.records.get(&member.name)?;
        if member.state != MemberState::Down || member.session != last.session {
            return None;
        }
        let down_since = last.down_since.unwrap_or(now);
        if self.isolation.is_some_and(|isolation| isolation.explains(down_since, retention, now)) {
            return Some(Arc::clone(&last.record));
        }
        if now - down_since >= retention.down_retention {
            return None;
        }
        let mut record = Record::clone(&last.record);
        for service in record.services.values_mut() {
            service.status = ServiceStatus::Failing;
            service.metadata.insert(FAILURE_KEY.to_owned(), "its member is down".to_owned());
        }
        Some(Arc::new(record))
    }
}

impl Isolation {
    /// Returns whether a member that has been down since then may only be hidden by this isolation.
    fn explains(self, down_since: Instant, retention: Retention, now: Instant) -> bool {
        if down_since < self.start || now - self.start >= retention.stale_timeout {
            return false;
        }
        self.end.is_none_or(|end| down_since <= end) && self.is_in_grace(now)
    }

    fn is_in_grace(self, now: Instant) -> bool {
        self.end.is_none_or(|end| now - end < RECONNECT_GRACE)
    }
}

#[cfg(test)]
mod tests {
    use chisme::Service;

    use super::*;

    const RETENTION: Retention = Retention {
        stale_timeout: Duration::from_secs(300),
        down_retention: Duration::from_secs(3_600),
        restarted: None,
    };

    /// Returns a history in which `b@h` has offered a service, and the snapshot in which it is down.
    fn history() -> (History, Arc<Snapshot>) {
        let mut member = Member::started("b@h", 1);
        member.record = Record::default().with_service(Service::new("web", 80)).into();
        let mut history = History::default();
        history.remember(&member);
        member.state = MemberState::Down;
        member.record = Record::nothing();
        (history, Arc::new(Snapshot::new(Member::started("a@h", 1), [member])))
    }

    fn status(
        history: &mut History,
        snapshot: &Arc<Snapshot>,
        at: Instant,
    ) -> Option<ServiceStatus> {
        let listing = history.listing(Arc::clone(snapshot), RETENTION, at);
        Some(listing.services().get("web")?[0].service.status)
    }

    #[test]
    fn services_of_a_down_member_fail_and_then_go() {
        let (mut history, snapshot) = history();
        let start = Instant::now();
        history.note_departures(&snapshot, start);
        assert_eq!(status(&mut history, &snapshot, start), Some(ServiceStatus::Failing));
        assert_eq!(status(&mut history, &snapshot, start + RETENTION.down_retention), None);
    }

    #[test]
    fn cut_off_node_keeps_its_last_view_for_the_stale_timeout() {
        let (mut history, snapshot) = history();
        let start = Instant::now();
        history.follow_state(NodeState::CutOff, start);
        history.note_departures(&snapshot, start);
        assert_eq!(status(&mut history, &snapshot, start), Some(ServiceStatus::Running));
        let late = start + RETENTION.stale_timeout;
        assert_eq!(status(&mut history, &snapshot, late), Some(ServiceStatus::Failing));
    }

    #[test]
    fn members_have_time_to_return_after_a_reconnect() {
        let (mut history, snapshot) = history();
        let start = Instant::now();
        history.follow_state(NodeState::CutOff, start);
        history.note_departures(&snapshot, start);
        history.follow_state(NodeState::Joined, start);
        assert_eq!(status(&mut history, &snapshot, start), Some(ServiceStatus::Running));
        let late = start + RECONNECT_GRACE;
        assert_eq!(status(&mut history, &snapshot, late), Some(ServiceStatus::Failing));
    }

    #[test]
    fn flapping_isolation_keeps_the_last_view() {
        let (mut history, snapshot) = history();
        let start = Instant::now();
        history.follow_state(NodeState::CutOff, start);
        history.note_departures(&snapshot, start);
        history.follow_state(NodeState::Joined, start);
        let later = start + RECONNECT_GRACE / 2;
        history.follow_state(NodeState::CutOff, later);
        assert_eq!(status(&mut history, &snapshot, later), Some(ServiceStatus::Running));
    }

    #[test]
    fn member_that_was_down_before_the_isolation_stays_failing() {
        let (mut history, snapshot) = history();
        let start = Instant::now();
        history.note_departures(&snapshot, start);
        let later = start + Duration::from_secs(1);
        history.follow_state(NodeState::CutOff, later);
        assert_eq!(status(&mut history, &snapshot, later), Some(ServiceStatus::Failing));
    }
}
