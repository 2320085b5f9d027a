//! The handle to a running node. It is cheap to clone. Dropping the last one stops the node.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chisme_proto::{
    ClusterName, Connectivity, ContactReport, ContactResult, Instant, IpNet, MemberState,
    NameError, NodeName, QuorumCount, StopReason,
};
use chisme_view::{Health, Member, Snapshot};
use tokio::sync::{Semaphore, broadcast, mpsc, oneshot, watch};

use crate::driver::Request;
use crate::seed::{ParseSeedError, Resolver, Seed, SeedError, Seeds, dns_sources};
use crate::view::clock::Clock;
use crate::view::event::Versioned;
use crate::view::snapshot::Published;
use crate::view::status::Status;
use crate::view::subscriptions::Subscriptions;

/// The maximum duration of [`Cluster::leave`]: the limit of the protocol and a margin.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// A running node of a cluster.
///
/// Clones are handles to the same node. If the last one is dropped without [`leave`](Self::leave),
/// the node stops without a leave message, and its peers detect a failure.
#[derive(Clone, Debug)]
pub struct Cluster {
    channels: Arc<Channels>,
    fixed: Arc<FixedSettings>,
}

/// The channels to and from the task.
#[derive(Debug)]
pub(crate) struct Channels {
    pub(crate) requests: mpsc::Sender<Request>,
    pub(crate) snapshots: watch::Receiver<Published>,
    pub(crate) contacts: watch::Receiver<QuorumCount>,
    pub(crate) clock: Clock,
    pub(crate) events: broadcast::Receiver<Arc<Versioned>>,
    pub(crate) subscriptions: Arc<Subscriptions>,
    /// Lets only some messages of this node be under way.
    pub(crate) publishing: Semaphore,
    pub(crate) stopped: watch::Receiver<Option<StopReason>>,
}

/// What does not change while the node runs.
#[derive(Debug)]
pub(crate) struct FixedSettings {
    pub(crate) name: NodeName,
    pub(crate) cluster: ClusterName,
    pub(crate) bound: Vec<SocketAddr>,
    pub(crate) resolver: Resolver,
    pub(crate) allowed: Vec<IpNet>,
}

/// The node has stopped: it has left the cluster, or another live node has its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node has stopped")]
pub struct Stopped;

/// Why [`Cluster::connect`] has joined no member.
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

/// Why [`Cluster::ping`] failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PingError {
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

/// Why [`Cluster::wait_for_members`] failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WaitError {
    /// The timeout expired.
    #[error("{live} of {wanted} members are up after {waited:?}")]
    Timeout {
        /// The requested number of members.
        wanted: usize,
        /// The number of members that are up, including this node.
        live: usize,
        /// The timeout.
        waited: Duration,
    },
    /// The node has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl Cluster {
    pub(crate) fn new(channels: Channels, fixed: FixedSettings) -> Self {
        Self { channels: Arc::new(channels), fixed: Arc::new(fixed) }
    }

    /// Returns the name of this node.
    pub fn name(&self) -> &NodeName {
        &self.fixed.name
    }

    /// Returns the addresses that the node is bound to.
    pub fn local_addrs(&self) -> &[SocketAddr] {
        &self.fixed.bound
    }

    /// Returns the current view. It never waits. After the node has stopped, this is its last view.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.channels.snapshots.borrow().snapshot)
    }

    /// Returns all members that are up, including this node, sorted by name. It never waits.
    pub fn members(&self) -> Vec<Member> {
        self.snapshot().members().to_vec()
    }

    /// Returns whether a service on this node may take requests, for a readiness check. It never waits.
    ///
    /// The node must run and have joined the cluster. If it has met nobody for the time `alone`, it may be the first one,
    /// so it is ready, too, unless another node has refused it. A node that is cut off later stays ready: it may be the
    /// last survivor.
    ///
    /// The services of a member are known up to a second after the member. If keys are divided among the instances of a
    /// service, an instance that does not know the others yet owns all keys. So let it wait for the others before it says
    /// that it is ready:
    ///
    /// ```no_run
    /// # async fn run(cluster: chisme::Cluster) {
    /// // Three instances, or those that are up after ten seconds.
    /// let mut shards = cluster.watch("shards");
    /// let known = async { while shards.next().await.is_some_and(|all| all.len() < 3) {} };
    /// let _ = tokio::time::timeout(std::time::Duration::from_secs(10), known).await;
    /// # }
    /// ```
    pub fn is_ready(&self, alone: Duration) -> bool {
        let stopped = &self.channels.stopped;
        if stopped.borrow().is_some() || stopped.has_changed().is_err() {
            return false;
        }
        let health = self.health();
        if health.state.has_joined() {
            return true;
        }
        let age = self.channels.clock.now().saturating_since(Instant::default());
        age >= alone && !health.is_refused
    }

    /// Returns how well this node is connected. It never waits.
    pub fn health(&self) -> Health {
        let published = self.channels.snapshots.borrow().clone();
        let reach =
            Connectivity { last_heard: self.channels.clock.last_heard(), ..published.reach };
        Health::new(&published.snapshot, reach, self.channels.clock.now())
    }

    /// Dials all addresses of `seed` and waits for the answers. [`Seed`] lists the formats.
    ///
    /// An address that does not answer is given up after three seconds, and one that stops
    /// answering after eight. Both times start after the look-up. If the peer names a sibling on
    /// its host, the sibling is dialled next and gets the same time.
    ///
    /// # Errors
    /// [`ConnectError`] if no member was joined.
    pub async fn connect(&self, seed: &str) -> Result<ConnectReport, ConnectError> {
        let parsed: Seed = seed.parse()?;
        let contacts = self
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

    /// Leaves the cluster and stops the node, within about one second. Peers report `Left`, not
    /// `Down`.
    pub async fn leave(&self) {
        // If it has stopped already, its sockets may still be open for a moment.
        let _ = self.request(Request::Leave).await;
        // The protocol limits the duration of a leave. This timeout only matters if the host is stuck.
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.stopped()).await;
    }

    /// Waits until the node has stopped, and returns the reason. None if its thread has panicked.
    pub async fn stopped(&self) -> Option<StopReason> {
        let mut stopped = self.channels.stopped.clone();
        match stopped.wait_for(Option::is_some).await {
            Ok(reason) => *reason,
            Err(_) => None,
        }
    }

    /// Waits until `n` members are up, including this node.
    ///
    /// # Errors
    /// [`WaitError`] after `timeout`, or if the node has stopped.
    pub async fn wait_for_members(
        &self,
        n: usize,
        timeout: Duration,
    ) -> Result<Arc<Snapshot>, WaitError> {
        let mut snapshots = self.channels.snapshots.clone();
        let enough = snapshots.wait_for(|published| published.snapshot.live() >= n);
        match tokio::time::timeout(timeout, enough).await {
            Ok(Ok(published)) => Ok(Arc::clone(&published.snapshot)),
            Ok(Err(_)) => Err(Stopped.into()),
            Err(_) => {
                let live = self.snapshot().live();
                Err(WaitError::Timeout { wanted: n, live, waited: timeout })
            }
        }
    }

    /// Sends a ping to a member and returns the round-trip time.
    ///
    /// # Errors
    /// [`PingError`] if no answer arrives within about one second.
    pub async fn ping(&self, name: &str) -> Result<Duration, PingError> {
        let name = NodeName::parse(name)?;
        let (answer, rtt) = oneshot::channel();
        self.request(Request::Ping { name: name.clone(), answer }).await?;
        rtt.await.map_err(|_| Stopped)?.ok_or(PingError::NoAnswer(name))
    }

    /// Returns counters, sizes and the last result of each seed source.
    ///
    /// # Errors
    /// [`Stopped`] if the node has stopped.
    pub async fn status(&self) -> Result<Status, Stopped> {
        let (answer, status) = oneshot::channel();
        self.request(Request::Status { answer }).await?;
        status.await.map_err(|_| Stopped)
    }

    /// Looks all seeds up now, without waiting for the next scheduled look-up.
    pub async fn refresh_seeds(&self) -> Result<(), Stopped> {
        self.request(Request::RefreshSeeds).await
    }

    /// Tells all members that this one, which is down, will not return. Users see it as left from then on, and nodes still try to reach it until `forget_after`. Returns false if it is
    /// not down. If it returns in spite of that, it joins as usual.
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
    pub async fn set_advertised(&self, addrs: Vec<SocketAddr>) -> Result<(), Stopped> {
        self.request(Request::Advertise(addrs)).await
    }

    /// Replaces all seeds and seed sources, and looks the new ones up.
    ///
    /// # Errors
    /// [`ConnectError`] if a seed is not valid. Nothing has changed then.
    pub async fn set_seeds(&self, seeds: &[String]) -> Result<(), ConnectError> {
        let sources = dns_sources(seeds, &self.fixed.resolver)?;
        let seeds = Seeds::new(sources).allowing(&self.fixed.allowed);
        Ok(self.request(Request::SetSeeds(Arc::new(seeds))).await?)
    }

    /// Drops all datagrams from and to these addresses, for experiments with partitions. Replaces
    /// the previous list. At most 1,024 addresses. Block on both sides: some Pings come from another port.
    pub async fn block(&self, addrs: Vec<SocketAddr>) -> Result<(), Stopped> {
        self.request(Request::Block(addrs)).await
    }

    pub(crate) fn fixed(&self) -> &FixedSettings {
        &self.fixed
    }

    pub(crate) const fn channels(&self) -> &Arc<Channels> {
        &self.channels
    }

    pub(crate) async fn request(&self, request: Request) -> Result<(), Stopped> {
        self.channels.requests.send(request).await.map_err(|_| Stopped)
    }
}
