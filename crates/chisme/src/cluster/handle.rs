//! The handle to a running node. It is cheap to clone. Dropping the last one stops the node.

use std::fmt;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chisme_proto::{
    ClusterName, Connectivity, ContactReport, ContactResult, IpNet, MemberState, NameError,
    NodeName, NodeState, NotReady,
};
use chisme_view::{Health, Member, Snapshot};
use tokio::sync::{Semaphore, broadcast, mpsc, oneshot};

use crate::driver::Request;
use crate::platform::Platform;
use crate::seed::{ParseSeedError, Resolver, Seed, SeedError, Seeds, dns_sources};
use crate::system::thread::NodeThread;
use crate::view::clock::Clock;
use crate::view::event::{StopReason, Versioned};
use crate::view::latest;
use crate::view::snapshot::Published;
use crate::view::status::Status;
use crate::view::subscriptions::Subscriptions;

/// The maximum duration of [`Cluster::leave`] and [`Cluster::stop`]: the limit of the protocol and a margin.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A running node of a cluster.
///
/// Clones are handles to the same node. Dropping the last one has the effect of [`stop`](Self::stop): peers detect a
/// failure. The port is free for the next node at once: on a real host, the drop blocks for that, usually for less than a
/// millisecond and at most for a second.
///
/// # Cancel safety
///
/// Each async method says whether it is cancel safe. If it is, dropping its future changes nothing, so it may be a branch
/// of `tokio::select!`. Otherwise the node may or may not have done the work.
#[derive(Clone, Debug)]
pub struct Cluster(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    channels: Arc<Channels>,
    fixed: FixedSettings,
    task: NodeTask,
}

/// Dropping it stops the node, and waits for its thread. The fields are dropped in this order.
#[derive(Debug)]
pub(super) struct NodeTask {
    /// Any change stops the node.
    pub(super) stop: latest::Sender<()>,
    /// Never changes, and closes after the sockets of the node.
    pub(super) sockets: latest::Receiver<()>,
    pub(super) _thread: Option<NodeThread>,
}

/// The channels to and from the task.
#[derive(Debug)]
pub(crate) struct Channels {
    pub(crate) requests: mpsc::Sender<Request>,
    pub(crate) snapshots: latest::Receiver<Published>,
    pub(crate) clock: Clock,
    pub(crate) events: broadcast::Receiver<Arc<Versioned>>,
    pub(crate) subscriptions: Arc<Subscriptions>,
    /// Lets only some messages of this node be under way.
    pub(crate) publishing: Semaphore,
}

/// What does not change while the node runs.
#[derive(Debug)]
pub(crate) struct FixedSettings {
    pub(crate) name: NodeName,
    pub(crate) cluster: ClusterName,
    pub(crate) bound: Vec<SocketAddr>,
    pub(crate) resolver: Resolver,
    pub(crate) allowed: Vec<IpNet>,
    pub(crate) platform: Arc<dyn Platform>,
}

/// The node has stopped. [`Cluster::stopped`] returns why.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node has stopped")]
pub struct Stopped;

/// Why [`Cluster::connect`] or [`Cluster::ping`] has reached no member.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The text is not a seed.
    #[error(transparent)]
    Seed(#[from] ParseSeedError),
    /// The name cannot be resolved.
    #[error("cannot look {seed} up: {error}")]
    Lookup {
        /// The seed.
        seed: String,
        /// The error of the look-up.
        error: SeedError,
    },
    /// No address belongs to a member. The report tells what each of them said.
    #[error("no member was joined; {0}")]
    NotJoined(ConnectReport),
    /// The text is not a node name.
    #[error(transparent)]
    Name(#[from] NameError),
    /// No such member is up, or it did not answer three pings within one second.
    #[error("{0} did not answer: it is no member that is up, or it cannot be reached")]
    NoAnswer(NodeName),
    /// The node has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// The results of [`Cluster::connect`] for all addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectReport {
    /// One entry per address.
    pub contacts: Vec<ContactReport>,
}

impl fmt::Display for ConnectReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, contact) in self.contacts.iter().enumerate() {
            if place > 0 {
                f.write_str("; ")?;
            }
            write!(f, "{}: {}", contact.addr, contact.result)?;
        }
        Ok(())
    }
}

impl ConnectReport {
    /// Returns whether at least one address belongs to a member, new or already known.
    pub fn joined(&self) -> bool {
        self.contacts.iter().any(|contact| {
            matches!(contact.result, ContactResult::Joined(_) | ContactResult::AlreadyKnown(_))
        })
    }
}

impl Cluster {
    pub(super) fn new(channels: Channels, fixed: FixedSettings, task: NodeTask) -> Self {
        Self(Arc::new(Inner { channels: Arc::new(channels), fixed, task }))
    }

    /// Returns the name of this node.
    pub fn name(&self) -> &NodeName {
        &self.0.fixed.name
    }

    /// Returns the addresses that the node is bound to.
    pub fn local_addrs(&self) -> &[SocketAddr] {
        &self.0.fixed.bound
    }

    /// Returns the current view. It never waits. After the node has stopped, this is its last view of the others.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.0.channels.snapshots.get().snapshot
    }

    /// Returns all members that are up, including this node while it runs, sorted by name. It never waits.
    pub fn members(&self) -> Vec<Member> {
        self.snapshot().members().to_vec()
    }

    /// Returns whether the node is ready: it has joined the cluster, or is its first node. It never waits.
    ///
    /// Use it for a readiness probe. [`readiness`](Self::readiness) has the rules and the reason.
    pub fn is_ready(&self) -> bool {
        self.readiness().is_ok()
    }

    /// Returns why the node is not ready. It never waits.
    ///
    /// A node is ready unless it is [joining](crate::NodeState::Joining), leaving or stopped. A node that is cut off later
    /// stays ready, because it may be the last survivor. On Kubernetes, set [`require_seeds`](crate::Builder::require_seeds).
    ///
    /// The services of a member are known up to a second after the member. See
    /// [`wait_for_services`](Self::wait_for_services).
    ///
    /// # Errors
    /// [`NotReady`], whose text tells an operator what to check.
    pub fn readiness(&self) -> Result<(), NotReady> {
        let published = self.0.channels.snapshots.get();
        if !published.is_member() {
            return Err(NotReady::Stopped);
        }
        published.reach.not_ready.map_or(Ok(()), Err)
    }

    /// Returns what this node knows of its cluster. It never waits.
    pub fn state(&self) -> NodeState {
        self.0.channels.snapshots.get().reach.state
    }

    /// Returns whether this node has once had the same members, tags and services as a peer. It never waits.
    #[doc(hidden)]
    pub fn is_synced(&self) -> bool {
        self.0.channels.snapshots.get().reach.is_synced
    }

    /// Returns how well this node is connected. It never waits.
    pub fn health(&self) -> Health {
        let published = self.0.channels.snapshots.get();
        let reach =
            Connectivity { last_heard: self.0.channels.clock.last_heard(), ..published.reach };
        Health::new(&published.snapshot, reach, self.0.channels.clock.now())
    }

    /// Dials all addresses of `seed` and waits for the answers. [`Seed`] lists the formats.
    ///
    /// An address that does not answer is given up after three seconds, and one that stops
    /// answering after eight. Both times start after the look-up. If the peer names a sibling on
    /// its host, the sibling is dialled next and gets the same time.
    ///
    /// Not cancel safe: the node may join anyway.
    ///
    /// # Errors
    /// [`ConnectError`] if no member was joined.
    pub async fn connect(&self, seed: &str) -> Result<ConnectReport, ConnectError> {
        let parsed: Seed = seed.parse()?;
        let contacts = self
            .0
            .fixed
            .resolver
            .contacts(&parsed)
            .await
            .map_err(|error| ConnectError::Lookup { seed: seed.to_owned(), error })?;
        let (answer, report) = oneshot::channel();
        self.request(Request::Connect { contacts, answer }).await?;
        let report = ConnectReport { contacts: report.await.map_err(|_| Stopped)? };
        if report.joined() { Ok(report) } else { Err(ConnectError::NotJoined(report)) }
    }

    /// Leaves the cluster and stops the node, within about one second. Peers report `Left`, not `Down`. When this returns,
    /// the port is free. If the node is stuck, the call logs a warning and returns after 2 s.
    ///
    /// From the start of the leave, the node is missing from its own members and instances, so it owns no keys.
    ///
    /// Not cancel safe: a leave that has begun goes on, as long as a handle exists.
    pub async fn leave(&self) {
        let leave = async {
            // If it has stopped already, its sockets may still be open for a moment.
            _ = self.request(Request::Leave).await;
            self.stopped().await
        };
        self.wait_for_end(leave).await;
    }

    /// Stops the node without a leave, as if its process had ended. Peers report `Down`. When this returns, the port is
    /// free, and the node is missing from its own members and instances.
    ///
    /// Not cancel safe: the node may stop anyway.
    pub async fn stop(&self) {
        self.0.task.stop.modify(|()| ());
        self.wait_for_end(self.stopped()).await;
    }

    /// Waits for the end of the node, unless it is stuck.
    async fn wait_for_end(&self, end: impl Future<Output = StopReason>) {
        let mut end = pin!(end);
        // The caller's clock may be paused and jump ahead, so the time of the node counts.
        let platform = &self.fixed().platform;
        let begun = platform.now();
        let mut checked = begun;
        while tokio::time::timeout(STOP_TIMEOUT, &mut end).await.is_err() {
            let now = platform.now();
            // The clock of a turmoil host stands still once its software has returned.
            if now - begun >= STOP_TIMEOUT || now == checked {
                return tracing::warn!("the node does not stop, and may still have its port");
            }
            checked = now;
        }
    }

    /// Waits until the node has stopped and its port is free, and returns the reason. Cancel safe.
    pub async fn stopped(&self) -> StopReason {
        _ = self.0.task.sockets.changed().await;
        self.channels().snapshots.get().stopped.unwrap_or(StopReason::Crashed)
    }

    /// Sends a ping to a member and returns the round-trip time. Cancel safe.
    ///
    /// # Errors
    /// [`ConnectError`] if no answer arrives within about one second.
    pub async fn ping(&self, name: &str) -> Result<Duration, ConnectError> {
        let name = NodeName::parse(name)?;
        let (answer, rtt) = oneshot::channel();
        self.request(Request::Ping { name: name.clone(), answer }).await?;
        rtt.await.map_err(|_| Stopped)?.ok_or(ConnectError::NoAnswer(name))
    }

    /// Returns counters, sizes and the last result of each seed source. Cancel safe.
    ///
    /// # Errors
    /// [`Stopped`] if the node has stopped.
    pub async fn status(&self) -> Result<Status, Stopped> {
        let (answer, status) = oneshot::channel();
        self.request(Request::Status { answer }).await?;
        status.await.map_err(|_| Stopped)
    }

    /// Looks all seeds up now, without waiting for the next scheduled look-up.
    #[doc(hidden)]
    pub async fn refresh_seeds(&self) -> Result<(), Stopped> {
        self.request(Request::RefreshSeeds).await
    }

    /// Tells all members that this one, which is down, will not return. Users see it as left from then on, and nodes still try to reach it until `forget_after`. Returns false if it is
    /// not down. If it returns in spite of that, it joins as usual.
    ///
    /// Not cancel safe: the members may be told anyway.
    ///
    /// # Errors
    /// [`Stopped`] if the node has stopped.
    pub async fn forget(&self, name: &NodeName) -> Result<bool, Stopped> {
        let snapshot = self.snapshot();
        let member = snapshot.departed().iter().find(|member| member.name == *name);
        if member.is_none_or(|member| member.state != MemberState::Down) {
            return Ok(false);
        }
        self.request(Request::Forget(name.clone())).await?;
        Ok(true)
    }

    /// Names other addresses to the members from now on, as [`Builder::advertise`](crate::Builder::advertise) does at the
    /// start.
    #[doc(hidden)]
    pub async fn set_advertised(&self, addrs: Vec<SocketAddr>) -> Result<(), Stopped> {
        self.request(Request::Advertise(addrs)).await
    }

    /// Replaces all seeds and seed sources, and looks the new ones up.
    ///
    /// # Errors
    /// [`ConnectError`] if a seed is not valid. Nothing has changed then.
    #[doc(hidden)]
    pub async fn set_seeds(&self, seeds: &[String]) -> Result<(), ConnectError> {
        let sources = dns_sources(seeds, &self.0.fixed.resolver)?;
        let seeds = Seeds::new(sources).allowing(&self.0.fixed.allowed);
        Ok(self.request(Request::SetSeeds(Arc::new(seeds))).await?)
    }

    /// Drops all datagrams from and to these addresses, for experiments with partitions. Replaces
    /// the previous list. At most 1,024 addresses. Block on both sides: some Pings come from another port.
    #[doc(hidden)]
    pub async fn block(&self, addrs: Vec<SocketAddr>) -> Result<(), Stopped> {
        self.request(Request::Block(addrs)).await
    }

    pub(crate) fn fixed(&self) -> &FixedSettings {
        &self.0.fixed
    }

    pub(crate) fn channels(&self) -> &Arc<Channels> {
        &self.0.channels
    }

    pub(crate) async fn request(&self, request: Request) -> Result<(), Stopped> {
        self.0.channels.requests.send(request).await.map_err(|_| Stopped)
    }
}
