//! The task that owns a node's sockets, timers and state machine.
//!
//! The task reads pending datagrams before it fires a due timer. Otherwise a busy node could time
//! out a probe whose Ack is already in its socket buffer, and suspect a healthy peer.
//!
//! `requests` handles calls from `Cluster` handles, and `publishing` sends snapshots and events
//! back. `tcp` handles lifelines and TCP probes. `runtime_watch` detects that the application has
//! stalled, and `freeze` then pauses the node.

mod freeze;
mod grants;
mod probe_waits;
mod publishing;
pub(crate) mod request_queue;
mod requests;
mod runtime_watch;
mod seed_warnings;
pub(crate) mod service_guards;
mod stale;
mod strangers;
mod tcp;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chisme_proto::{
    CandidacyCommand, Command, ContactReport, Cookie, Input, Instant, KeyId, MemberKeys, Node,
    NodeState, NotReady, Output, ProbeId, PublishError, RecordError, RequestId, Sibling,
    StopReason,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tracing::Instrument;

use self::freeze::Freeze;
use self::grants::Grants;
pub(crate) use self::grants::{Granted, LivenessCheck};
use self::probe_waits::ProbeWaits;
pub(crate) use self::publishing::Publisher;
use self::request_queue::RequestReceiver;
pub(crate) use self::requests::{Release, Request, TagTurn};
pub(crate) use self::runtime_watch::RuntimeWatch;
use self::seed_warnings::SeedWarnings;
use self::service_guards::ServiceGuards;
use self::stale::StaleFilter;
use self::strangers::Strangers;
use self::warnings::Warnings;
use crate::error::Error;
use crate::net::lifelines::{LifelineEvent, Lifelines};
use crate::net::transport::{Addresses, MAX_RECEIVE_BYTES, Received, Transport};
use crate::platform::Platform;
use crate::seed::Seeds;
use crate::system::alarm::Alarm;
use crate::view::clock::Clock;
use crate::view::event::Queued;
use crate::view::latest;

/// The maximum number of datagrams to read before handling an expired timer. This is enough to
/// drain a default-sized socket buffer on Linux.
const MAX_DATAGRAMS: usize = 1_024;

/// How long the driver reads datagrams before it yields to other tasks.
const MAX_READ_TIME: Duration = Duration::from_millis(5);

/// The maximum number of temporary sockets awaiting a reply. At the limit, datagrams that need a
/// new socket are dropped.
const MAX_PROBE_SOCKETS: usize = 64;

/// The maximum number of probes awaiting a kernel's answer. Applies separately to process probes
/// and host probes.
const MAX_PROBE_WAITS: usize = 48;

/// The backoff after a socket receive error.
const RECEIVE_ERROR_PAUSE: Duration = Duration::from_millis(10);

/// A callback that saves a new cookie for the node's next start.
pub(crate) type SaveCookie = Arc<dyn Fn(Cookie) -> std::io::Result<()> + Send + Sync>;

pub(crate) struct Driver {
    pub(crate) node: Node,
    pub(crate) platform: Arc<dyn Platform>,
    pub(crate) clock: Clock,
    pub(crate) alarm: Alarm,
    pub(crate) transport: Box<dyn Transport>,
    pub(crate) lifelines: Lifelines,
    pub(crate) requests: RequestReceiver,
    pub(crate) releases: mpsc::UnboundedReceiver<Release>,
    pub(crate) siblings: Option<watch::Receiver<Vec<Sibling>>>,
    pub(crate) seeds: Arc<Seeds>,
    pub(crate) save_cookie: Option<SaveCookie>,
    pub(crate) publisher: Publisher,
    pub(crate) runtime_watch: Option<RuntimeWatch>,
    pub(crate) state: State,
}

/// The driver's own bookkeeping, as opposed to the protocol state in [`Node`].
#[derive(Default)]
pub(crate) struct State {
    /// Process probes awaiting an ICMP "port unreachable". Each has its own socket, because only
    /// connected sockets receive ICMP errors.
    awaiting_refusal: ProbeWaits<Input<'static>, MAX_PROBE_WAITS>,
    /// Pending host probes. Kept separate, so that process probes cannot evict them.
    host_probes: ProbeWaits<(ProbeId, io::Result<()>), MAX_PROBE_WAITS>,
    /// Tasks awaiting a reply on a temporary socket. See [`Output::TransmitFromNewSocket`].
    awaiting_reply: JoinSet<Option<(SocketAddr, Vec<u8>)>>,
    /// Pending TCP probes, at most two per address being dialled.
    seed_probes: JoinSet<Input<'static>>,
    /// The last published node state. This field and `not_ready` are kept to detect changes.
    node_state: NodeState,
    not_ready: Option<NotReady>,
    lookups: JoinSet<Input<'static>>,
    lookup_wanted: bool,
    is_leaving: bool,
    /// Events that are waiting to be published.
    events: Vec<Queued>,
    batch_record_memory: usize,
    /// Whether the snapshot has outdated entries for departed members.
    has_departed_changed: bool,
    /// The task that is saving a cookie. Only one runs at a time, so that the newest cookie is
    /// written last.
    saving: JoinSet<Option<KeyId>>,
    unsaved: Option<(KeyId, Cookie)>,
    connects: BTreeMap<RequestId, oneshot::Sender<Result<Vec<ContactReport>, Error>>>,
    pings: BTreeMap<RequestId, oneshot::Sender<Result<Option<Duration>, Error>>>,
    edits: BTreeMap<RequestId, oneshot::Sender<Result<(), RecordError>>>,
    published: BTreeMap<RequestId, oneshot::Sender<Result<(), PublishError>>>,
    key_changes: BTreeMap<RequestId, oneshot::Sender<Result<Vec<MemberKeys>, Error>>>,
    guards: ServiceGuards,
    grants: Grants,
    freeze: Freeze,
    /// The node's next timeout, and its cached conversion to the tokio clock.
    next_timeout: Option<(Instant, tokio::time::Instant)>,
    last_request: u64,
    blocked: BTreeSet<SocketAddr>,
    dropped_blocked: u64,
    not_sent: u64,
    not_received: u64,
    stale_filter: StaleFilter,
    dropped_stale: u64,
    warnings: Warnings,
    strangers: Strangers,
    version: u64,
    /// `None` once the node has found its cluster, and while it has peers.
    seed_warnings: Option<SeedWarnings>,
    #[cfg(feature = "metrics")]
    metrics: crate::telemetry::metrics::Metrics,
}

/// Why the task woke up.
enum Wake {
    Readable,
    Due,
    Request(Request),
    Release(Release),
    /// `stop` was called, or the last handle was dropped.
    Stop,
    /// A probe has finished. Holds the resulting input for the node, if any.
    Probed(Option<Input<'static>>),
    /// A host probe has finished. Holds the result of its TCP handshake.
    HostProbed(ProbeId, io::Result<()>),
    /// A task in `awaiting_reply` has finished. Holds the sender's address and the reply, or `None`
    /// if no reply arrived.
    ReplyAtNewSocket(Option<(SocketAddr, Vec<u8>)>),
    Lifeline(LifelineEvent),
    /// A seed lookup has finished. Holds the resulting input for the node.
    Seeds(Input<'static>),
    /// An attempt to save a cookie has finished. Holds the key id on success.
    Saved(Option<KeyId>),
    Siblings(Vec<Sibling>),
}

impl Driver {
    /// Runs until the node leaves the cluster, `stop` is signalled, or the last handle is dropped.
    pub(crate) async fn run(mut self, stop: latest::Receiver<()>) {
        let mut buffer = vec![0; MAX_RECEIVE_BYTES];
        let local = self.snapshot().local().clone();
        for service in local.record.services.values() {
            crate::telemetry::log::warn_if_loopback(&local, service);
        }
        self.drain_outputs();
        self.report_gauges();
        self.state.stale_filter.note_read(self.platform.now());
        loop {
            self.lifelines.set_greeting(self.node.greeting());
            let wake = self.wait(&stop).await;
            let wake = self.freeze_if_stalled(wake, &stop).await;
            // A node that is about to stop must not answer probes, or refute a suspicion.
            if !matches!(wake, Wake::Stop) && !self.read_arrived(&mut buffer).await {
                self.state.not_received += 1;
                // Back off, because a failing socket that stays readable would cause a busy loop.
                tokio::time::sleep(RECEIVE_ERROR_PAUSE).await;
            }
            // Publish first so that any request handled below sees the effects of the datagrams
            // just read.
            self.publish();
            match wake {
                Wake::Readable | Wake::Due | Wake::Probed(None) | Wake::ReplyAtNewSocket(None) => {}
                Wake::ReplyAtNewSocket(Some((from, bytes))) => {
                    self.input(Input::Datagram { from, bytes: &bytes });
                }
                Wake::Probed(Some(answer)) => self.input(answer),
                Wake::HostProbed(probe, result) => self.handle_host_probe(probe, result),
                Wake::Lifeline(event) => self.handle_lifeline(event),
                Wake::Request(request) => self.handle_request(request),
                Wake::Release(release) => self.handle_release(release),
                Wake::Stop => {
                    // Handle pending releases before stopping. A guard that held the last handle
                    // may have queued a release as it was dropped.
                    self.handle_releases();
                    self.publisher.stop_reason.get_or_insert(StopReason::Stopped);
                    return self.publish();
                }
                Wake::Seeds(found) => {
                    // Refresh the node's wall clock, which may have been adjusted since the last
                    // lookup.
                    self.input(Input::Command(Command::SetClock(self.platform.unix_millis())));
                    self.input(found);
                    self.report_gauges();
                }
                Wake::Saved(Some(key)) => self.input(Input::Command(Command::SetSaved(key))),
                // The save failed, but a newer cookie may be queued.
                Wake::Saved(None) => self.start_saving(),
                Wake::Siblings(siblings) => {
                    self.input(Input::Command(Command::SetSiblings(siblings)));
                }
            }
            self.handle_deferred();
            if self.publisher.stop_reason.is_none()
                && let Some(request) = self.requests.try_recv()
            {
                self.publish();
                self.handle_request(request);
            }
            if self.node.poll_timeout().is_some_and(|due| due <= self.clock.now()) {
                self.input(Input::Timeout);
            }
            if self.publisher.stop_reason.is_some() {
                return self.publish();
            }
            if let Some(Addresses { endpoints, all, .. }) = self.transport.changed_addresses() {
                tracing::info!(%endpoints, "this host's addresses changed");
                self.input(Input::Command(Command::SetAddresses { endpoints, all }));
            }
            let has_events = !self.state.events.is_empty();
            self.publish();
            debug_assert!(!has_events || self.snapshot_is_complete(), "events report each change");
            self.check_seed_warnings();
            self.state.warnings.log_new(&self.node, self.platform.now());
        }
    }

    async fn wait(&mut self, stop: &latest::Receiver<()>) -> Wake {
        let node_due = self.next_timeout();
        let warning_due = self.state.seed_warnings.as_ref().map(|warnings| warnings.due);
        let read_due = self.state.stale_filter.due().map(tokio::time::Instant::from_std);
        let due = [node_due, warning_due, read_due].into_iter().flatten().min();
        let timer = async {
            match due {
                Some(due) => self.alarm.wait(due).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            // Poll in a fixed order to keep simulations deterministic. The last three branches
            // cannot starve because `run` checks the request queue, the socket and the timer after
            // every wake-up.
            biased;
            _ = stop.changed() => Wake::Stop,
            Some(answer) = self.state.awaiting_refusal.next() => Wake::Probed(Some(answer)),
            Some((probe, result)) = self.state.host_probes.next() => Wake::HostProbed(probe, result),
            Some(result) = self.state.seed_probes.join_next() => Wake::Probed(result.ok()),
            Some(reply) = self.state.awaiting_reply.join_next() => {
                Wake::ReplyAtNewSocket(reply.ok().flatten())
            }
            event = self.lifelines.next_event() => Wake::Lifeline(event),
            Some(found) = self.state.lookups.join_next() => {
                Wake::Seeds(found.unwrap_or(Input::SeedsUnanswered(Vec::new())))
            }
            Some(saved) = self.state.saving.join_next() => Wake::Saved(saved.unwrap_or_default()),
            siblings = changed(&mut self.siblings) => Wake::Siblings(siblings),
            Some(release) = self.releases.recv() => Wake::Release(release),
            Some(request) = self.requests.recv() => Wake::Request(request),
            () = self.transport.readable() => Wake::Readable,
            () = timer => Wake::Due,
        }
    }

    /// Returns the node's next timeout on the tokio clock. The conversion is cached, because
    /// rearming the alarm with a slightly different deadline costs a system call.
    fn next_timeout(&mut self) -> Option<tokio::time::Instant> {
        let due = self.node.poll_timeout()?;
        if let Some((known, converted)) = self.state.next_timeout
            && known == due
            && self.platform.now() < converted.into_std()
        {
            return Some(converted);
        }
        let converted = self.clock.to_tokio(due);
        self.state.next_timeout = Some((due, converted));
        Some(converted)
    }

    /// Passes pending datagrams to the node. Returns false on a socket error.
    ///
    /// Stops after [`MAX_DATAGRAMS`] so that a flood cannot starve the timers. The limit is a count
    /// rather than a duration: otherwise, an overloaded node would stop early and suspect members
    /// whose acks are still in the socket buffer.
    async fn read_arrived(&mut self, buffer: &mut [u8]) -> bool {
        let mut begun = self.platform.now();
        self.state.stale_filter.begin_batch(begun);
        for n in 0..MAX_DATAGRAMS {
            let result = self.transport.try_receive(buffer);
            self.state.stale_filter.note_read(self.platform.now());
            let Received { from, len, segment_len, age } = match result {
                Ok(received) => received,
                Err(error) => return error.kind() == ErrorKind::WouldBlock,
            };
            if self.state.blocked.contains(&from) {
                self.state.dropped_blocked += 1;
                continue;
            }
            let is_stale = self.state.stale_filter.is_stale(age);
            let mut rest = &buffer[..len];
            loop {
                let (bytes, later) = rest.split_at(segment_len.min(rest.len()));
                if is_stale {
                    self.state.dropped_stale += 1;
                    self.input(Input::StaleDatagram { from, bytes });
                } else {
                    #[cfg(feature = "metrics")]
                    self.state.metrics.received.count(bytes);
                    self.input(Input::Datagram { from, bytes });
                }
                if later.is_empty() {
                    break;
                }
                rest = later;
            }
            self.transport.end_of_datagram();
            if n % 16 == 15 && self.platform.now() - begun >= MAX_READ_TIME {
                tokio::task::yield_now().await;
                begun = self.platform.now();
            }
        }
        true
    }

    fn input(&mut self, input: Input<'_>) {
        let now = self.state.freeze.core_time.unwrap_or_else(|| self.clock.now());
        // A candidate may have died while this process was paused. Its handle would report that
        // only after the node has answered the waiting vote requests.
        for id in self.state.grants.close_dead(now) {
            let abandon = Command::Candidacy(id, CandidacyCommand::Abandon);
            self.node.handle_input(Input::Command(abandon), now);
            self.drain_outputs();
        }
        self.node.handle_input(input, now);
        if let Some((member, rtt)) = self.node.take_measured() {
            self.clock.context.set_rtt(member, rtt);
            #[cfg(feature = "metrics")]
            self.state.metrics.round_trip.record(rtt);
        }
        let connectivity = self.node.reach();
        self.clock.set_heard(connectivity.last_heard);
        self.drain_outputs();
        if std::mem::take(&mut self.state.has_departed_changed) {
            self.publish_departed();
        }
        if (self.state.node_state, self.state.not_ready)
            != (connectivity.state, connectivity.not_ready)
        {
            self.state.node_state = connectivity.state;
            self.state.not_ready = connectivity.not_ready;
            self.publish_state();
        }
        #[cfg(feature = "metrics")]
        self.state.metrics.report_rejections(self.node.counters());
    }

    fn drain_outputs(&mut self) {
        while let Some(output) = self.node.poll_output() {
            match output {
                Output::Transmit { to, bytes, probe } => self.transmit(to, bytes, probe),
                Output::TransmitFromNewSocket { to, bytes } => self.send_from_new_socket(to, bytes),
                Output::ProbeHost { member, probe } => self.probe_host(member, probe),
                Output::OpenLifeline { lifeline, to, bytes } => {
                    self.lifelines.open(lifeline, self.transport.connect(to), bytes);
                }
                Output::CloseLifeline(lifeline) => self.lifelines.close(lifeline),
                Output::Event(event) => self.queue_event(event),
                Output::ResolveSeeds => self.state.lookup_wanted = true,
                Output::ProbeSeed(addr) => self.probe_seed(addr),
                Output::Answered(addr) => {
                    self.seeds
                        .mark_answering(self.platform.time_of_day(), |contact| contact == addr);
                }
                Output::Connected { request, report } => {
                    // Publish first: if the join was refused, the state must show that by the time
                    // the caller gets the answer.
                    self.publish();
                    if let Some(answer) = self.state.connects.remove(&request) {
                        // Ignore a send error: the caller may have dropped its future.
                        let _ = answer.send(Ok(report));
                    }
                }
                Output::Ponged { request, rtt } => {
                    if let Some(answer) = self.state.pings.remove(&request) {
                        let _ = answer.send(Ok(rtt));
                    }
                }
                Output::RecordEdited { request, result } => {
                    // Publish first: the snapshot must contain the change when the caller gets the
                    // answer.
                    self.publish();
                    self.state.guards.finish_edit(request, result.is_ok());
                    if let Some(answer) = self.state.edits.remove(&request) {
                        let _ = answer.send(result);
                    }
                }
                Output::CandidacyBegun { candidacy, result } => {
                    // Publish first: `jobs` must list the candidacy when the caller gets the
                    // answer.
                    self.publish();
                    self.state.grants.begun(candidacy, result);
                }
                Output::Granted { candidacy, grant } => {
                    self.state.grants.publish(candidacy, grant, self.clock.now());
                }
                Output::DepartedChanged => self.state.has_departed_changed = true,
                Output::Received(missed @ chisme_proto::Received::Missed) => {
                    // Joining a cluster can cause a `Missed` notification. Send it before
                    // publishing the snapshot so that a task that waits for the join and then
                    // subscribes does not receive it.
                    self.publisher.messages.send(&missed);
                }
                Output::Received(received) => {
                    // Publish first: the snapshot must contain the sender when a reader gets the
                    // message.
                    self.publish();
                    self.publisher.messages.send(&received);
                }
                Output::Published { request, result } => {
                    if let Some(answer) = self.state.published.remove(&request) {
                        let _ = answer.send(result);
                    }
                }
                Output::KeysChanged { request, members } => {
                    if let Some(answer) = self.state.key_changes.remove(&request) {
                        let _ = answer.send(Ok(members));
                    }
                }
                Output::NewCookie { key, cookie } => {
                    self.state.unsaved = Some((key, cookie.to_cookie()));
                }
                Output::Stopped(reason) => self.publisher.stop_reason = Some(reason),
                _ => {}
            }
        }
        self.start_lookup();
        self.start_saving();
    }

    fn transmit(&mut self, to: SocketAddr, bytes: Vec<u8>, probe: Option<ProbeId>) {
        if self.state.blocked.contains(&to) {
            self.state.dropped_blocked += 1;
            return;
        }
        #[cfg(feature = "metrics")]
        self.state.metrics.sent.count(&bytes);
        if let Some(probe) = probe
            && self.state.awaiting_refusal.has_room()
            && let Some(refused) = self.transport.send_probe(&bytes, to)
        {
            let answer = async move { refused.await.then_some(Input::Refused(probe)) };
            self.state.awaiting_refusal.spawn(to, answer);
            return;
        }
        if let Err(error) = self.transport.send(&bytes, to) {
            self.state.not_sent += 1;
            if self.node.depends_on(to) {
                self.state.warnings.send_failed(to, &error, self.platform.now());
            }
        }
    }

    /// Sends a datagram from a temporary socket and spawns a task that waits for the reply.
    fn send_from_new_socket(&mut self, to: SocketAddr, bytes: Vec<u8>) {
        if self.state.blocked.contains(&to) {
            self.state.dropped_blocked += 1;
            return;
        }
        if self.state.awaiting_reply.len() >= MAX_PROBE_SOCKETS {
            return;
        }
        match self.transport.send_from_new_socket(&bytes, to) {
            Some(reply) => {
                _ = self.state.awaiting_reply.spawn(async move { Some((to, reply.await?)) })
            }
            // Simulated transports have no temporary sockets, so fall back to the main socket.
            None => self.transmit(to, bytes, None),
        }
    }

    /// Starts a seed lookup if the node has requested one and none is running.
    fn start_lookup(&mut self) {
        if self.state.lookup_wanted && self.state.lookups.is_empty() {
            self.state.lookup_wanted = false;
            let seeds = Arc::clone(&self.seeds);
            let platform = Arc::clone(&self.platform);
            let lookup = async move {
                let contacts = seeds.resolve_all(|| platform.time_of_day()).await;
                if seeds.have_all_found() {
                    Input::SeedsResolved(contacts)
                } else if seeds.have_all_answered() {
                    Input::SeedsMissing(contacts)
                } else {
                    Input::SeedsUnanswered(contacts)
                }
            };
            self.state.lookups.spawn(lookup.instrument(crate::telemetry::log::lookup_span()));
        }
    }

    /// Starts saving the newest cookie from a key rotation, unless a save is already in progress.
    fn start_saving(&mut self) {
        if !self.state.saving.is_empty() {
            return;
        }
        let Some((key, cookie)) = self.state.unsaved.take() else { return };
        let Some(save) = self.save_cookie.clone() else {
            tracing::warn!(
                "a member has changed the cookie, but Builder::save_cookie is not set: this process needs the new cookie to rejoin after a restart"
            );
            return;
        };
        let saved = self.platform.unblock(move || save(cookie));
        let saving = async move {
            let Err(error) = saved.await else { return Some(key) };
            tracing::error!(
                "a member has changed the cookie, and this node cannot save it: {error}"
            );
            None
        };
        self.state.saving.spawn(saving.in_current_span());
    }

    /// Logs the seeds' findings while the node is alone or searches for its cluster.
    fn check_seed_warnings(&mut self) {
        let has_found_cluster = matches!(self.state.not_ready, None | Some(NotReady::Syncing));
        if has_found_cluster && self.snapshot().members().len() > 1 {
            self.state.seed_warnings = None;
            return;
        }
        let now = tokio::time::Instant::now();
        let warnings = self.state.seed_warnings.get_or_insert_with(|| SeedWarnings::new(now));
        if now >= warnings.due {
            warnings.log(&self.seeds.status_with(&self.node.seed_findings()), now);
        }
    }
}

/// Waits until the list of siblings changes and returns it. Never returns if there is no such list
/// or its sender was dropped.
async fn changed(siblings: &mut Option<watch::Receiver<Vec<Sibling>>>) -> Vec<Sibling> {
    if let Some(receiver) = siblings {
        if receiver.changed().await.is_ok() {
            return receiver.borrow_and_update().clone();
        }
        *siblings = None;
    }
    std::future::pending().await
}
