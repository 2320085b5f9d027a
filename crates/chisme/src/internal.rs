//! What the agent and `chisme-tonic` need beyond the public API, and why that is not public.
//!
//! **Anything here may change in any release.** The crates that use it pin this crate's version.

#![expect(async_fn_in_trait, reason = "callers know the only implementation")]

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

// The agent speaks for other processes, so it publishes its whole record at once, with details that
// an embedded service cannot have. Those are part of the wire format.
pub use chisme_proto::{
    Location, NodeAddresses, Record, RecordError, agent_details, agent_details_mut, check_address,
    is_loopback_address, location, with_location,
};
// The agent's lists also have the instances that get no requests, and say why. These reasons change
// with the selection rule.
pub use chisme_proto::selection::{Presence, Reason, Retention};
// The agent's client commands check their input without a node. An embedder gets the same checks
// from the builder and the handle.
pub use chisme_proto::{
    ClusterName, DEFAULT_FORGET_AFTER, DEFAULT_MAX_MEMBERS, Detector, LeaseTime, MAX_ACCEPTED_KEYS,
    MAX_KEY_BYTES, MAX_REASON_BYTES, MAX_SEEDS, MAX_TOPIC_BYTES,
};
// The agent reports the protocol's own state, which `Cluster::diagnostics` only summarises.
pub use chisme_proto::{ContactReport, ContactResult, KeyRole, Participant, Subject};
// Only an agent restarts while its services run on, and shares its host with other agents.
pub use chisme_proto::{RESTART_GRACE, Sibling};

use chisme_proto::selection::{Selection, Viewpoint};
use chisme_proto::{KeyRing, RecordEdit, StretchedCookie, variants};
use tokio::sync::{oneshot, watch};

// These report the node's inner state, which `Cluster::diagnostics` only summarises.
pub use crate::cluster::handle::ConnectReport;
pub use crate::seed::source_set::{SeedOutcome, SeedStatus};
pub use crate::view::status::{KeyUse, Status};

// The agent holds a lease for another process, which has to stop by the same clock. An embedder's
// `Leader` checks that by itself.
pub use crate::coordination::proxy::{ProxyCandidacy, ProxyTerm};
pub use crate::system::os::uptime;

// The agent's checks and DNS server share the node's limit on open queries, and its settings have
// the syntax of seeds. A general resolver is not what this library offers.
pub use crate::seed::lookup::ResolverSettings;
pub use crate::seed::ports::{DEFAULT_DNS_PORT, DEFAULT_HTTP_PORT, ends_with_own_port};
pub use crate::seed::resolver::Resolver;
pub use crate::seed::sources::{DnsSeeds, FileSeeds};
pub use crate::seed::syntax::{ParseSeedError, Seed};

// These have nothing to do with membership, but should exist only once.
pub use crate::net::address_watch::AddressWatch;
pub use crate::system::thread::in_background;

use crate::cluster::keyring::{AbsentMembers, Keyring};
use crate::cluster::waiting::wait_for;
use crate::driver::Request;
use crate::keyring::KeyId;
use crate::select::Preference;
use crate::system::executor::Executor;
use crate::view::snapshot::local_first;
use crate::{
    Builder, Cluster, Cookie, Error, Instance, Member, NodeName, NotReady, Service, ServiceWatch,
    Session, Snapshot, Stopped,
};

/// The settings of a node that restores state from its previous run, and keeps listing the services
/// of departed members. Not public, because an embedded node does neither.
#[derive(Debug, Default)]
pub struct AgentSettings {
    /// Replaces the initial tags, services and maintenance.
    pub record: Record,
    /// The session of the previous run. The new one is higher, even if the clock was set back.
    pub previous_session: Option<Session>,
    /// If set, the node stays joining for up to 90 s even without seeds, because its former peers
    /// will try to reconnect.
    pub had_peers: bool,
    /// The other nodes on this host. A peer that dials this node for one of them is redirected.
    pub siblings: Option<watch::Receiver<Vec<Sibling>>>,
    /// How long the instances of down members stay listed.
    pub retention: Retention,
    /// Resolves the seeds, in place of a resolver of the node's own.
    pub resolver: Option<Resolver>,
    /// The supported protocol versions, for upgrade tests.
    pub versions: Option<RangeInclusive<u8>>,
}

impl AgentSettings {
    /// Adds these settings to a builder.
    pub fn apply(self, mut builder: Builder) -> Builder {
        builder.record = self.record;
        builder.previous_session = self.previous_session;
        builder.had_peers = self.had_peers;
        builder.siblings = self.siblings;
        builder.retention = self.retention;
        builder.shared_resolver = self.resolver;
        if let Some(versions) = self.versions {
            builder.versions = variants::version_range(*versions.start(), *versions.end());
        }
        builder
    }
}

/// What a node knows about its cluster at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Connectivity {
    /// The time on the clock that `Member::since` uses, which does not jump.
    pub now: SystemTime,
    /// Why the node is not ready.
    pub not_ready: Option<NotReady>,
    /// Whether a peer has refused this node, and none has admitted it since.
    pub is_refused: bool,
    /// Whether a silent seed, or a peer from the previous run, may belong to a larger cluster.
    pub misses_peers: bool,
}

/// The methods of [`Cluster`] that are not public.
pub trait ClusterExt {
    /// Returns the facts behind the node's readiness. Not public, because only the agent answers
    /// queries before it is ready.
    fn connectivity(&self) -> Connectivity;

    /// Returns the details behind [`Cluster::diagnostics`]. Not public, because they change with
    /// the protocol.
    async fn status(&self) -> Result<Status, Stopped>;

    /// Like [`Cluster::connect`], with the result for each address, even if all failed. Not public,
    /// because those results change with the protocol.
    async fn try_connect(&self, seed: &str) -> Result<ConnectReport, Error>;

    /// Replaces all tags and services of this node. Not public, because it would undo an embedder's
    /// registrations.
    async fn replace_record(&self, record: Record) -> Result<Result<(), RecordError>, Stopped>;

    /// Like [`Cluster::keyring`], but goes ahead without the members that do not answer. Not
    /// public, because that locks them out unless the caller tracks them, as `chisme keys` does.
    fn unchecked_keyring(&self) -> Keyring<'_>;

    /// Drops all datagrams from and to these addresses, at most 1,024, in place of the previous
    /// ones. The demo shows a partition with it. Not public, because tests have `chisme-test`.
    async fn block(&self, addrs: Vec<SocketAddr>) -> Result<(), Stopped>;

    /// Like [`Cluster::watch_running`], with the instances whose agent may be restarting. Not
    /// public, because only `chisme-tonic`, which keeps connections open, has a use for those.
    fn watch_listed(&self, service: &str) -> ServiceWatch;
}

// `Self::name` calls the private inherent method of the same name, which takes precedence.
impl ClusterExt for Cluster {
    fn connectivity(&self) -> Connectivity {
        let facts = self.channels().snapshots.get().connectivity;
        let clock = &self.channels().clock;
        Connectivity {
            now: clock.time_of_day(clock.now()),
            not_ready: facts.not_ready,
            is_refused: facts.is_refused,
            misses_peers: facts.misses_former_peers || facts.has_silent_seed,
        }
    }

    async fn status(&self) -> Result<Status, Stopped> {
        Self::status(self).await
    }

    async fn try_connect(&self, seed: &str) -> Result<ConnectReport, Error> {
        Self::try_connect(self, seed).await
    }

    async fn replace_record(&self, record: Record) -> Result<Result<(), RecordError>, Stopped> {
        let edit = self.channels().begin_edit(None, RecordEdit::Replace(record));
        edit.await?.await.map_err(|_| Stopped)
    }

    fn unchecked_keyring(&self) -> Keyring<'_> {
        Keyring { cluster: self, absent: AbsentMembers::Ignored }
    }

    async fn block(&self, addrs: Vec<SocketAddr>) -> Result<(), Stopped> {
        let (answer, blocked) = oneshot::channel();
        self.request(Request::Block { addrs, answer }).await?;
        blocked.await.map_err(|_| Stopped)
    }

    fn watch_listed(&self, service: &str) -> ServiceWatch {
        ServiceWatch::new(self.channels().snapshots.clone(), service, |snapshot, service| {
            let mut listed = snapshot.listed_instances(service);
            listed.retain(|one| one.service.status().accepts_requests());
            local_first(listed)
        })
    }
}

/// The methods of [`Member`] that are not public. An embedder gets their consequences from
/// [`Instance::ips`], [`Instance::is_in_doubt`] and the lists of instances.
pub trait MemberExt {
    /// Returns the member's tags, services and candidacies, as they are gossiped.
    fn record(&self) -> &Arc<Record>;

    /// Returns the addresses at which this host reaches the member's services, IPv4 first.
    fn service_ips(&self) -> impl Iterator<Item = IpAddr>;

    /// Returns whether the member is up, and this node is cut off from all its peers.
    fn is_cut_off(&self) -> bool;

    /// Returns whether the service has a loopback address on another host.
    fn is_out_of_reach(&self, service: &Service) -> bool;

    /// Returns whether the member has left or exited, but `service` probably still runs.
    fn is_outlived_by(&self, service: &Service) -> bool;
}

impl MemberExt for Member {
    fn record(&self) -> &Arc<Record> {
        &self.record
    }

    fn service_ips(&self) -> impl Iterator<Item = IpAddr> {
        Self::service_ips(self)
    }

    fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    fn is_out_of_reach(&self, service: &Service) -> bool {
        Self::is_out_of_reach(self, service)
    }

    fn is_outlived_by(&self, service: &Service) -> bool {
        self.offer(Some(service)).outlives_member()
    }
}

/// The departed members whose services a snapshot still lists.
#[derive(Clone, Copy, Debug)]
pub struct Retained<'a> {
    /// The members, sorted by name.
    pub members: &'a [Member],
    /// The node's state and the Unix time, as of the snapshot's creation.
    pub viewpoint: &'a Viewpoint,
    /// The Unix time at which the node replaces the snapshot, although no event marks it.
    pub expires: Option<Duration>,
}

/// The methods of [`Snapshot`] that are not public, because only an agent lists departed members.
pub trait SnapshotExt {
    /// Returns the departed members that are listed.
    fn retained(&self) -> Retained<'_>;

    /// Returns the names of the services with a listed instance, sorted and in lower case.
    fn listed_services(&self) -> Vec<&str>;

    /// Like [`Snapshot::all_instances`], with the listed instances of retained members.
    fn listed_instances(&self, service: &str) -> Vec<&Instance>;

    /// Decides which of a service's listed `instances` get requests.
    fn select(&self, instances: &[&Instance], preference: &Preference) -> Selection;

    /// Returns what the node believes about a service of a listed member.
    fn presence(&self, member: &Member, service: &Service) -> Presence;
}

impl SnapshotExt for Snapshot {
    fn retained(&self) -> Retained<'_> {
        let retained = Self::retained(self);
        Retained {
            members: retained.members(),
            viewpoint: self.viewpoint(),
            expires: retained.expires(),
        }
    }

    fn listed_services(&self) -> Vec<&str> {
        let mut names: Vec<_> = self.instances_by_service().map(|(name, _)| name).collect();
        names.extend(Self::retained(self).services(self.viewpoint()));
        names.sort();
        names.dedup();
        names
    }

    fn listed_instances(&self, service: &str) -> Vec<&Instance> {
        Self::listed_instances(self, service)
    }

    fn select(&self, instances: &[&Instance], preference: &Preference) -> Selection {
        Self::select(self, instances, preference)
    }

    fn presence(&self, member: &Member, service: &Service) -> Presence {
        self.viewpoint().presence(&member.offer(Some(service)))
    }
}

/// Like [`Cluster::ready`], for a gRPC channel, which holds a watch but no `Cluster`. Needs a tokio
/// runtime.
pub fn wait_until_ready(
    watch: &ServiceWatch,
    timeout: Duration,
) -> impl Future<Output = Result<Arc<Snapshot>, Error>> + use<> {
    wait_for(Executor::Caller, watch.snapshots.clone(), timeout, |_| true)
}

/// Parses a node name as [`Cluster::builder`] does, for a flag.
///
/// # Errors
/// A message for the user.
pub fn parse_node_name(text: &str) -> Result<NodeName, String> {
    crate::cluster::node_name::parse(text, &*crate::platform::current())
}

/// Like [`Keyring::id_of`], for a client command, which has no node.
pub fn key_id(cookie: &Cookie, cluster: &ClusterName) -> KeyId {
    KeyRing::new(&StretchedCookie::stretch(cookie), cluster).id()
}
