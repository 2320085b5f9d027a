//! [`Cluster`], the handle to a running node: membership, readiness, connecting and shutdown.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chisme_proto::{
    ClusterName, Contact, ContactReport, ContactResult, IpNet, MemberState, NodeName, NodeState,
    NotReady, RecordError, StopReason,
};
use tokio::sync::{mpsc, oneshot};
use tokio::task::coop::unconstrained;

use crate::driver::publish_slots::PublishSlots;
use crate::driver::request_queue::RequestSender;
use crate::driver::{Release, Request};
use crate::error::{Error, ErrorKind, Stopped};
use crate::platform::Platform;
use crate::seed::{Resolver, Seed, SeedError};
use crate::system::executor::Executor;
use crate::system::thread::NodeThread;
use crate::system::watchdog::Watchdog;
use crate::view::clock::Clock;
use crate::view::event::EventQueue;
use crate::view::fanout::Fanout;
use crate::view::latest;
use crate::view::member::Member;
use crate::view::message_queue::MessageQueue;
use crate::view::published::Published;
use crate::view::snapshot::Snapshot;
use crate::view::status::Status;

/// How long [`Cluster::leave`] and [`Cluster::stop`] wait for the node: the protocol's leave
/// timeout plus a margin.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long [`Cluster::connect`] waits for the contacted members' records.
const CONNECT_RECORD_TIMEOUT: Duration = Duration::from_secs(3);

/// A handle to a running cluster node.
///
/// Clones are cheap and refer to the same node. Dropping the last handle acts like
/// [`stop`](Self::stop), so peers detect a failure. Call [`leave`](Self::leave) for a graceful
/// shutdown.
///
/// On a real host, the last drop blocks until the port is released: usually for less than a
/// millisecond, and at most for a second.
///
/// # Runtime
///
/// The node has its own thread, so its methods and streams work on any executor, without tokio. The
/// exceptions are leader election and key ownership: they renew their leases from the caller's
/// tokio runtime, and panic without one. To block on a call from inside a tokio task, use
/// `tokio::task::block_in_place`, as for any future that is built on tokio's channels.
///
/// Timeouts run on the node's thread, which also writes the node's log. So a log subscriber that
/// blocks delays all calls, except for [`leave`](Self::leave) and [`stop`](Self::stop).
///
/// While the runtime that started the node is stalled, the node acts as frozen.
/// [`watch_runtime`](crate::Builder::watch_runtime) describes the effect on calls.
///
/// # Cancel safety
///
/// Dropping the future of a method that is documented as cancel safe has no effect, so you can use
/// it in `tokio::select!`. If you cancel any other method, the operation may or may not take
/// effect.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("name", &self.name().as_str())
            .field("state", &self.state())
            .field("members", &self.snapshot().members().len())
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct Inner {
    channels: Arc<Channels>,
    fixed: FixedSettings,
    task: NodeTask,
    /// The longest time for which a leave may wait for key guards.
    key_guard_time: Mutex<Duration>,
}

/// A guard that stops the node and waits for its thread to exit when dropped. Field order matters:
/// `stop` must be dropped before `thread`.
#[derive(Debug)]
pub(super) struct NodeTask {
    /// Publishing a value on this sender, or dropping it, stops the node.
    pub(super) stop: latest::Sender<()>,
    /// Closes once the node has released its sockets. No value is ever sent.
    pub(super) sockets: latest::Receiver<()>,
    pub(super) watchdog: Watchdog,
    pub(super) thread: Option<NodeThread>,
}

/// The channels between the handles and the driver task.
#[derive(Debug)]
pub(crate) struct Channels {
    pub(crate) requests: RequestSender,
    pub(crate) releases: mpsc::UnboundedSender<Release>,
    pub(crate) snapshots: latest::Receiver<Published>,
    pub(crate) clock: Clock,
    pub(crate) events: Arc<Fanout<EventQueue>>,
    pub(crate) subscriptions: Arc<Fanout<MessageQueue>>,
    pub(crate) publish_slots: Arc<PublishSlots>,
    /// Serializes tag edits. The channel closes once the node has applied the latest edit.
    pub(crate) last_tag_turn: Mutex<Option<latest::Receiver<()>>>,
}

/// The result of an edit of this node's record, once the node has applied it.
pub(crate) type PendingEdit = oneshot::Receiver<Result<(), RecordError>>;

/// Settings that are fixed for the lifetime of the node.
#[derive(Debug)]
pub(crate) struct FixedSettings {
    pub(crate) name: NodeName,
    pub(crate) cluster: ClusterName,
    pub(crate) bound: Vec<SocketAddr>,
    pub(crate) resolver: Resolver,
    pub(crate) seed_files: Vec<PathBuf>,
    pub(crate) allowed: Vec<IpNet>,
    pub(crate) platform: Arc<dyn Platform>,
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
        for (index, contact) in self.contacts.iter().enumerate() {
            if index > 0 {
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
        self.members().next().is_some()
    }

    fn is_listed_in(&self, snapshot: &Snapshot) -> bool {
        self.members().all(|name| snapshot.member(name).is_some())
    }

    fn members(&self) -> impl Iterator<Item = &NodeName> {
        self.contacts.iter().filter_map(|contact| match &contact.result {
            ContactResult::Joined(name) | ContactResult::AlreadyKnown(name) => Some(name),
            _ => None,
        })
    }
}

/// # This node and its members
impl Cluster {
    pub(super) fn new(channels: Channels, fixed: FixedSettings, task: NodeTask) -> Self {
        let key_guard_time = Mutex::default();
        Self(Arc::new(Inner { channels: Arc::new(channels), fixed, task, key_guard_time }))
    }

    /// Returns the name of this node.
    pub fn name(&self) -> &NodeName {
        &self.0.fixed.name
    }

    /// Returns the addresses that the node is bound to.
    pub fn local_addrs(&self) -> &[SocketAddr] {
        &self.0.fixed.bound
    }

    /// Returns the current membership view, without blocking. After the node has stopped, returns
    /// its last view of the other members.
    ///
    /// Until the node is [ready](Self::ready), the view may lack any other member.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.0.channels.snapshots.get().snapshot
    }

    /// Returns the members that are up, sorted by name, including this node while it runs. Does not
    /// block.
    ///
    /// Until the node is [ready](Self::ready), the list may lack any other member.
    pub fn members(&self) -> Vec<Member> {
        self.snapshot().members().to_vec()
    }

    /// Checks whether the node is ready and returns the reason if it is not. Does not block.
    /// Use this for a readiness probe, and [`ready`](Self::ready) to wait.
    ///
    /// A node is ready unless it is [joining](crate::NodeState::Joining), leaving or stopped. A
    /// node that becomes isolated later stays ready, because it may be the last survivor. On
    /// Kubernetes, set [`require_seeds`](crate::Builder::require_seeds).
    ///
    /// A node is joining until it has a peer's member list, and those members' tags and services.
    /// It waits up to 10 s for the list. It gives up on a record after 10 s without progress, or
    /// after a minute: see [`Member::is_record_known`].
    ///
    /// # Errors
    /// [`NotReady`], whose message explains what to check.
    pub fn readiness(&self) -> Result<(), NotReady> {
        self.0.channels.snapshots.get().connectivity.not_ready.map_or(Ok(()), Err)
    }

    /// Returns the state of this node, such as joining, joined or stopped. Does not block.
    pub fn state(&self) -> NodeState {
        self.0.channels.snapshots.get().connectivity.state
    }

    /// Returns how long ago this node last received a datagram from any peer, or `None` if it has
    /// not received any. Does not block.
    ///
    /// A node with peers hears from them about once a second, so a long silence is an early sign
    /// that it is cut off, before its [`state`](Self::state) says so.
    pub fn last_heard(&self) -> Option<Duration> {
        let clock = &self.0.channels.clock;
        Some(clock.now().saturating_since(clock.last_heard()?))
    }
}

/// # Joining and leaving
impl Cluster {
    /// Joins through `seed`: dials all of its addresses and returns the members found there.
    /// The [`seed`](crate::seed) module lists the formats.
    ///
    /// An address times out after three seconds if it does not answer, or after eight if it stops
    /// answering. Both timeouts start after the lookup. If the peer redirects to a sibling on its
    /// host, the sibling is dialled next, with the same timeouts. If no address leads to a member,
    /// the seed is resolved once more, and any new addresses are dialled.
    ///
    /// Calls for the same addresses that begin at about the same time share one attempt.
    ///
    /// The call then waits up to three seconds until the node is ready and lists the joined
    /// members, with their tags and services.
    ///
    /// Not cancel safe: the node may join anyway.
    ///
    /// # Errors
    /// [`ErrorKind::Unreachable`] if no address led to a member, with the result for each address.
    pub async fn connect(&self, seed: &str) -> Result<Vec<NodeName>, Error> {
        let report = self.try_connect(seed).await?;
        if !report.joined() {
            return Err(Error::new(
                ErrorKind::Unreachable,
                format!("could not join any member; {report}"),
            ));
        }
        let mut members: Vec<NodeName> = report.members().cloned().collect();
        members.sort();
        members.dedup();
        Ok(members)
    }

    pub(crate) async fn try_connect(&self, seed: &str) -> Result<ConnectReport, Error> {
        let parsed: Seed = seed.parse().map_err(Error::invalid)?;
        let contacts = self.resolve(&parsed).await?.map_err(|error| {
            let message = format!("cannot resolve {seed}: {error}");
            Error::new(ErrorKind::Unreachable, message).with_inner(error)
        })?;
        let mut report = ConnectReport { contacts: self.dial(contacts.clone()).await? };
        // A slow name server may have answered by now, with other addresses than its spare.
        if !report.joined()
            && let Ok(mut late) = self.resolve(&parsed).await?
        {
            late.retain(|contact| !contacts.contains(contact));
            report.contacts.extend(self.dial(late).await?);
        }
        if !report.joined() {
            return Ok(report);
        }
        let mut snapshots = self.channels().snapshots.clone();
        let listed = snapshots.wait_until_ready(|snapshot| report.is_listed_in(snapshot));
        if let Some(None) = self.executor().timeout(CONNECT_RECORD_TIMEOUT, listed).await {
            return Err(Stopped.into());
        }
        Ok(report)
    }

    async fn resolve(&self, seed: &Seed) -> Result<Result<Vec<Contact>, SeedError>, Stopped> {
        let resolver = self.fixed().resolver.clone();
        let seed = seed.clone();
        self.executor().run(async move { resolver.contacts(&seed).await }).await.ok_or(Stopped)
    }

    async fn dial(&self, contacts: Vec<Contact>) -> Result<Vec<ContactReport>, Error> {
        let (answer, reports) = oneshot::channel();
        self.request(Request::Connect { contacts, answer }).await?;
        reports.await.map_err(|_| Stopped)?
    }

    /// Leaves the cluster gracefully and stops the node, within about one second.
    ///
    /// Peers report `Left`, not `Down`. The port is released when the call returns. If the node is
    /// stuck, the call logs a warning and returns after 2 s, plus the time that key guards may
    /// take.
    ///
    /// Peers receive the tags and services as they were before this call, so the `Left` event can
    /// carry state for a successor. A [`Registration`](crate::Registration) that is dropped before
    /// the call returns may still deregister its service.
    ///
    /// As soon as the leave begins, the node drops out of its own member and instance lists, so it
    /// owns no keys, and its watches end. If requests still [hold](crate::Owners::hold) keys, the
    /// call also waits for their guards, for at most a fifth of the lease.
    ///
    /// Not cancel safe: once begun, the leave continues as long as a handle exists.
    pub async fn leave(&self) {
        let leave = async {
            // Wait even if the request fails, because a stopped node may not have closed its
            // sockets yet.
            _ = self.request(Request::Leave).await;
            self.stopped().await
        };
        let timeout = STOP_TIMEOUT + *self.key_guard_time();
        self.wait_for_end(timeout, leave).await;
    }

    /// Lets [`leave`](Self::leave) wait for the guards of a service with this stop time.
    pub(crate) fn allow_for_key_guards(&self, stop_time: Duration) {
        let mut longest = self.key_guard_time();
        *longest = stop_time.max(*longest);
    }

    fn key_guard_time(&self) -> MutexGuard<'_, Duration> {
        self.0.key_guard_time.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops the node without leaving, as if its process had crashed. Peers report `Down`.
    ///
    /// When the call returns, the port is released and the node has dropped out of its own member
    /// and instance lists.
    ///
    /// Not cancel safe: the node may stop anyway.
    pub async fn stop(&self) {
        self.0.task.stop.modify(|()| ());
        self.wait_for_end(STOP_TIMEOUT, self.stopped()).await;
    }

    /// Waits for `end`, but gives up with a warning if the node is stuck for `timeout`.
    async fn wait_for_end(&self, timeout: Duration, end: impl Future<Output = StopReason>) {
        let task = &self.0.task;
        if task.thread.is_none() {
            Executor::Caller.timeout(timeout, end).await;
            return warn_unless_closed(&task.sockets);
        }
        let sockets = task.sockets.clone();
        let expired = task.watchdog.wait(timeout, move || warn_unless_closed(&sockets));
        // A `Drop` may block on this call inside a task. It cannot yield, so tokio's budget for the
        // task would not be renewed.
        unconstrained(async {
            tokio::select! {
                biased;
                _ = end => {}
                () = expired => {}
            }
        })
        .await;
    }

    /// Waits until the node has stopped and its port is free, and returns the reason. Cancel safe.
    pub async fn stopped(&self) -> StopReason {
        _ = self.0.task.sockets.changed().await;
        self.channels().snapshots.get().stopped.unwrap_or(StopReason::Crashed)
    }
}

/// # Pinging and removing members
impl Cluster {
    /// Sends a ping to another member and returns the round-trip time. Cancel safe.
    ///
    /// # Errors
    /// [`ErrorKind::Unreachable`] if the member is not up, or does not answer within a second.
    /// [`ErrorKind::InvalidInput`] if the name is invalid.
    pub async fn ping(&self, name: impl AsRef<str>) -> Result<Duration, Error> {
        let name = NodeName::parse(name.as_ref()).map_err(Error::invalid)?;
        let (answer, rtt) = oneshot::channel();
        self.request(Request::Ping { name: name.clone(), answer }).await?;
        rtt.await.map_err(|_| Stopped)??.ok_or_else(|| {
            let message = format!("{name} did not answer: it is not up, or it is unreachable");
            Error::new(ErrorKind::Unreachable, message)
        })
    }

    pub(crate) async fn status(&self) -> Result<Status, Stopped> {
        let (answer, status) = oneshot::channel();
        self.request(Request::Status { answer }).await?;
        status.await.map_err(|_| Stopped)
    }

    /// Removes a failed member, cluster-wide. Returns false if the member is not down.
    ///
    /// The member is listed as left from then on. Nodes still try to reconnect to it until
    /// `forget_after` expires, and if it does return, it joins as usual.
    ///
    /// Not cancel safe: the removal may be broadcast anyway.
    ///
    /// # Errors
    /// [`Stopped`] if the node has stopped.
    pub async fn forget(&self, name: impl AsRef<str>) -> Result<bool, Stopped> {
        let snapshot = self.snapshot();
        let member =
            snapshot.departed().iter().find(|member| member.name.as_str() == name.as_ref());
        let Some(member) = member.filter(|member| member.state == MemberState::Down) else {
            return Ok(false);
        };
        self.request(Request::Forget(member.name.clone())).await?;
        Ok(true)
    }

    pub(crate) fn executor(&self) -> Executor {
        self.0.task.thread.as_ref().map_or(Executor::Caller, NodeThread::executor)
    }

    pub(crate) fn fixed(&self) -> &FixedSettings {
        &self.0.fixed
    }

    pub(crate) fn channels(&self) -> &Arc<Channels> {
        &self.0.channels
    }

    pub(crate) async fn request(&self, request: Request) -> Result<(), Stopped> {
        self.0.channels.requests.send(request).await
    }
}

fn warn_unless_closed(sockets: &latest::Receiver<()>) {
    if !sockets.is_closed() {
        tracing::warn!("the node did not stop in time and may still hold its port");
    }
}
