//! The service catalog: the cluster's services as DNS and the HTTP API serve them.
//!
//! Clients must not mistake an unknown result for an empty one, so the catalog depends on the
//! node's state:
//!
//! - While the node is joining, the catalog is [`Unavailable`], so proxies keep their backends.
//! - While a restarted node waits for its former peers, or a lone node's seeds are silent, it
//!   answers only with the instances it has.
//! - While any member's record is missing, a service with no known instances is [`Unavailable`].
//!
//! Which instances are listed, and which of them get requests, is decided by the library.

pub(crate) mod answers; // the answers that equal queries share
pub(crate) mod versions; // when each part of the catalog has changed

use std::sync::Arc;
use std::time::Duration;

use chisme::internal::{ClusterExt, MemberExt, SnapshotExt};
use chisme::{Cluster, Instance, Member, NodeName, NotReady, Snapshot};

/// How long a restarted agent answers no query while it waits for its former peers. Those that run
/// find it sooner, and proxies are better off with their old backends than with only this host's.
/// A new agent waits as long for its seeds.
const FORMER_PEERS_GRACE: Duration = Duration::from_secs(8);

/// The reason the catalog cannot answer a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unavailable {
    #[error("the agent has not joined its cluster, and does not know its services: {0}")]
    NotReady(NotReady),
    #[error(
        "the agent has not met its seeds or former peers, and does not know their services: see `chisme status`"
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
    pub(crate) snapshot: Arc<Snapshot>,
    /// False if the agent has started within the stale timeout, and misses its former peers or a
    /// silent seed. The listed instances are valid, but there may be more.
    pub(crate) is_complete: bool,
}

impl Listing {
    /// Returns the current listing, or fails immediately if the node knows too little.
    pub(crate) fn of(cluster: &Cluster) -> Result<Self, Unavailable> {
        // Check first because a snapshot taken while joining may lack members.
        let is_complete = knowledge(cluster)? == Knowledge::Complete;
        let snapshot = cluster.snapshot();
        // Check again because a node that has just stopped is missing from its own snapshot.
        knowledge(cluster)?;
        Ok(Self { snapshot, is_complete })
    }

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
        if self.snapshot.listed_instances(name).is_empty() && lacks_records(&self.snapshot) {
            return Err(Unavailable::LacksRecords);
        }
        Ok(())
    }
}

#[derive(PartialEq, Eq)]
enum Knowledge {
    Complete,
    /// Silent seeds, or the peers from before the agent's restart, may have more services.
    Partial,
}

/// Returns how much the node knows, or fails if it should answer no query at all.
fn knowledge(cluster: &Cluster) -> Result<Knowledge, Unavailable> {
    let connectivity = cluster.connectivity();
    if !connectivity.misses_peers {
        return match connectivity.not_ready {
            None => Ok(Knowledge::Complete),
            Some(why) => Err(Unavailable::NotReady(why)),
        };
    }
    let snapshot = cluster.snapshot();
    let uptime = connectivity.now.duration_since(snapshot.local().since).unwrap_or_default();
    match connectivity.not_ready {
        None if uptime >= snapshot.retained().viewpoint.retention.stale_timeout => {
            Ok(Knowledge::Complete)
        }
        Some(why) if uptime < FORMER_PEERS_GRACE => Err(Unavailable::NotReady(why)),
        _ => Ok(Knowledge::Partial),
    }
}

/// Returns whether a listed member may have services that this agent does not know.
pub(crate) fn lacks_records(snapshot: &Snapshot) -> bool {
    let mut listed = snapshot.members().iter().chain(snapshot.retained().members);
    listed.any(|member| !member.is_record_known)
}

/// Returns the members that are up or retained, sorted by name.
pub(crate) fn listed_members(snapshot: &Snapshot) -> Vec<&Member> {
    let retained = snapshot.retained().members;
    let mut members: Vec<_> = snapshot.members().iter().chain(retained).collect();
    members.sort_by_key(|member| &member.name);
    members
}

/// Returns one of the [`listed_members`].
pub(crate) fn listed_member<'a>(snapshot: &'a Snapshot, name: &NodeName) -> Option<&'a Member> {
    let retained = snapshot.retained().members;
    match retained.binary_search_by(|member| member.name.cmp(name)) {
        Ok(position) => retained.get(position),
        Err(_) => snapshot.member(name),
    }
}

/// Returns the instances grouped by service. If `name` is given, only that service is included.
///
/// Instances that listen on another host's loopback address are omitted, because a client using
/// that address would connect to its own host.
pub(crate) fn by_service<'a>(snapshot: &'a Snapshot, name: Option<&str>) -> Vec<Vec<&'a Instance>> {
    let names = name.map_or_else(|| snapshot.listed_services(), |name| vec![name]);
    let mut services = Vec::new();
    for name in names {
        let mut instances = snapshot.listed_instances(name);
        instances.retain(|one| !one.member.is_out_of_reach(&one.service));
        services.push(instances);
    }
    services
}

/// Returns the tags by which a query can sort instances by distance: those of `--prefer`, or else
/// the usual ones.
pub(crate) fn locality_keys(snapshot: &Snapshot) -> Vec<String> {
    match snapshot.preference().keys() {
        [] => ["node", "zone", "region"].map(String::from).into(),
        keys => keys.to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use chisme::internal::{Record, Retention};
    use chisme::test_util::{MemberFixture, SnapshotFixture};
    use chisme::{Member, MemberState, NodeState, Service, ServiceStatus};

    use super::*;

    #[test]
    fn unknown_record_makes_only_unknown_services_unavailable() {
        let [me, mut known, mut unknown] =
            ["a@h", "b@h", "c@h"].map(|name| Member::started(name, 0));
        let draining = Service::new("web", 80).with_status(ServiceStatus::Draining);
        known.set_record(Record::default().with_service(draining).into());
        unknown.is_record_known = false;
        let snapshot = Arc::new(Snapshot::new(me, [known, unknown]));
        let listing = Listing { snapshot, is_complete: true };
        assert_eq!(listing.clone().with_service("db").err(), Some(Unavailable::LacksRecords));
        assert!(listing.clone().with_service("web").is_ok() && listing.complete().is_ok());
    }

    #[test]
    fn isolated_node_retains_members_with_unknown_records() {
        let mut member = Member::started("b@h", 0);
        member.is_record_known = false;
        member.state = MemberState::Down;
        let snapshot = Snapshot::new(Member::started("a@h", 0), [member]);
        let retention = Retention { stale_timeout: Duration::MAX, down_retention: Duration::MAX };
        assert!(!lacks_records(&snapshot.clone().seen_by(retention, NodeState::Joined)));
        assert!(lacks_records(&snapshot.seen_by(retention, NodeState::CutOff)));
    }
}
