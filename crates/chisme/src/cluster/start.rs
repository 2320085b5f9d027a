//! Starts a node: opens its sockets and connects its driver to its handle.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use chisme_proto::{
    Command, DEFAULT_PORT, Identity, Input, Node, PORT_SPAN, Session, is_allowed, variants,
};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tracing::Instrument;

use super::builder::{Builder, StartError, check_bind};
use super::handle::{Channels, Cluster, FixedSettings, NodeTask};
use crate::driver::publish_slots::PublishSlots;
use crate::driver::request_queue::{self, RequestReceiver};
use crate::driver::{Driver, Inbox, Parts, Publisher, Release, RuntimeWatch};
use crate::net::lifelines::Lifelines;
use crate::net::transport::{Addresses, Transport};
use crate::platform::Platform;
use crate::seed::{FileSeeds, Seeds, dns_sources};
use crate::system::os;
use crate::system::watchdog::Watchdog;
use crate::view::clock::Clock;
use crate::view::context::NodeContext;
use crate::view::published::Published;
use crate::view::{fanout, latest};

/// How far a new session may be ahead of the clock: five years, half of what peers accept.
const MAX_SESSION_LEAD_MILLIS: u64 = 5 * 365 * 24 * 60 * 60 * 1_000;

/// The parts of a [`Cluster`] handle that become available once the sockets are open.
type Opened = (Channels, FixedSettings);

impl Builder {
    /// Starts the node. Returns as soon as its sockets are open, without waiting for the seeds.
    ///
    /// The node runs on a dedicated thread, so this method needs no tokio runtime. If it is called
    /// on one, the node [watches that runtime](Self::watch_runtime) for stalls. In a test with
    /// paused time, use the crate `chisme-test`.
    ///
    /// Not cancel safe: a node that has already started stops again and frees its port, but peers
    /// may have seen it.
    ///
    /// # Errors
    /// [`StartError`] if a setting is invalid or an address cannot be bound. Nothing is left
    /// running.
    pub async fn start(self) -> Result<Cluster, StartError> {
        let platform = Arc::clone(&self.platform);
        // Create the session before stretching the cookie, which is slow. Sessions contain a
        // timestamp and should sort in the order in which their processes started.
        let started = session_start(platform.unix_millis(), self.previous_session);
        let session = variants::session(started, random_number(&*platform, &self.name)? as u32);
        let (sender, opened) = oneshot::channel();
        let (stop, stop_signal) = latest::channel(());
        let (on_end, sockets) = latest::channel(());
        let watched = if self.watch_runtime { platform.application_runtime() } else { None };
        let node = Box::pin(self.run(session, watched, stop_signal, sender));
        let thread = platform.spawn(node, Box::new(on_end)).map_err(StartError::System)?;
        let task = NodeTask { stop, sockets, watchdog: Watchdog::default(), thread };
        let Ok(opened) = opened.await else {
            return Err(StartError::System(io::Error::other("its event loop has exited")));
        };
        let (channels, fixed) = opened?;
        Ok(Cluster::new(channels, fixed, task))
    }

    /// Opens the sockets, reports the result on `sender`, and runs the node until it stops.
    async fn run(
        self,
        session: Session,
        watched: Option<Handle>,
        stop: latest::Receiver<()>,
        sender: oneshot::Sender<Result<Opened, StartError>>,
    ) {
        // Ignore errors from `send`, which only mean that the caller has cancelled `start`.
        match self.open(session, watched).await {
            Ok(((channels, fixed), driver)) => {
                let span = crate::telemetry::log::span(&fixed.name);
                _ = sender.send(Ok((channels, fixed)));
                driver.run(stop).instrument(span).await;
            }
            Err(error) => _ = sender.send(Err(error)),
        }
    }

    /// Opens the sockets and builds the driver and the parts of its handle.
    async fn open(
        self,
        session: Session,
        watched: Option<Handle>,
    ) -> Result<(Opened, Driver), StartError> {
        let name = self.node_name()?;
        let cluster = self.cluster()?;
        let mut config = self.config(&cluster)?;
        self.platform.note_timeout(self.down_after);
        let Self { platform, allowed, siblings, save_cookie, sources: mut custom, .. } = self;
        let resolver = self.shared_resolver.unwrap_or_else(|| platform.resolver(self.resolver));
        for path in &self.seed_files {
            custom.push(Box::new(FileSeeds::new(path.clone(), resolver.clone())));
        }
        let mut sources = Vec::new();
        for source in custom {
            sources.push(platform.isolate(source).map_err(StartError::System)?);
        }
        sources.extend(dns_sources(&self.seeds, &resolver).map_err(StartError::invalid)?);
        let has_seeds = !sources.is_empty();
        let seeds = Arc::new(Seeds::new(sources).allowing(&allowed));
        let mut transport = bind(&*platform, &self.bind).await?;

        let Addresses { endpoints, is_guess, all } = transport.advertise(&self.advertise);
        let is_reachable = endpoints.iter().any(|addr| is_allowed(addr.ip(), &allowed));
        if !is_guess && !is_reachable {
            tracing::warn!(
                "the allowed networks exclude this node's own address {endpoints}, so peers with the same setting ignore it: allow its network, or advertise an allowed address"
            );
        }
        let lifelines = if self.lifelines {
            Lifelines::listen(&mut *transport, &allowed).map_err(StartError::System)?
        } else {
            Lifelines::none()
        };
        config.accepts_lifelines = lifelines.is_listening();
        config.endpoint_is_guess = is_guess;
        config.addresses = all;
        let key = config.keys.id();
        let identity = Identity { name: name.clone(), session, endpoints };
        let context = NodeContext::new(random_number(&*platform, &self.name)?);
        let clock = Clock::start(Arc::clone(&platform), context);
        let random = platform.random_bytes(&self.name).map_err(StartError::System)?;
        let node = Node::new(config, identity, random, clock.now());
        let mut node = node.map_err(StartError::invalid)?;
        if self.previous_session.is_some() {
            // The node has taken the time from its session, which may be ahead of the clock.
            node.handle_input(
                Input::Command(Command::SetClock(platform.unix_millis())),
                clock.now(),
            );
        }
        if !has_seeds {
            // Report an empty lookup now, so that a node without seeds is ready when `start`
            // returns.
            node.handle_input(Input::SeedsResolved(Vec::new()), clock.now());
        }
        if save_cookie.is_some() {
            // Mark the initial cookie as saved, because the caller loaded it from its own storage.
            node.handle_input(Input::Command(Command::SetSaved(key)), clock.now());
        }

        let (release_sender, releases) = mpsc::unbounded_channel();
        let published = Published::of(&node, &clock, &self.prefer, self.retention);
        let (channels, requests, publisher) = connect(published, &clock, release_sender);
        let fixed = FixedSettings {
            name,
            cluster,
            bound: transport.local_addrs(),
            resolver,
            seed_files: self.seed_files,
            allowed,
            platform: Arc::clone(&platform),
        };
        let driver = Driver::new(Parts {
            node,
            clock,
            transport,
            lifelines,
            seeds,
            save_cookie,
            inbox: Inbox { requests, releases, siblings },
            publisher,
            runtime_watch: watched.map(|runtime| RuntimeWatch::new(&runtime, platform.now())),
        });
        Ok(((channels, fixed), driver))
    }
}

/// Returns both ends of the channels between the handles and the driver.
fn connect(
    published: Published,
    clock: &Clock,
    releases: mpsc::UnboundedSender<Release>,
) -> (Channels, RequestReceiver, Publisher) {
    let (request_sender, requests) = request_queue::channel();
    let (snapshots, snapshot_receiver) = latest::channel(published);
    let (events, event_readers) = fanout::channel();
    let (messages, subscriptions) = fanout::channel();
    let publisher = Publisher::new(snapshots, events, messages, clock.clone());
    let channels = Channels {
        requests: request_sender,
        releases,
        snapshots: snapshot_receiver,
        clock: clock.clone(),
        events: event_readers,
        subscriptions,
        publish_slots: PublishSlots::new(),
        last_tag_turn: Mutex::default(),
    };
    (channels, requests, publisher)
}

/// Binds the requested addresses. If there are none, binds the wildcard address on the first free
/// default port.
async fn bind(
    platform: &dyn Platform,
    requested: &[SocketAddr],
) -> Result<Box<dyn Transport>, StartError> {
    check_bind(requested)?;
    if !requested.is_empty() {
        let bound = platform.bind(requested).await;
        return bound.map_err(|(addr, error)| StartError::Bind { addr, error });
    }
    let last = DEFAULT_PORT + PORT_SPAN - 1;
    let mut error = io::Error::from(io::ErrorKind::AddrInUse);
    for port in DEFAULT_PORT..=last {
        // Try dual-stack first. Fall back to IPv4 on any error but `AddrInUse`, because the host
        // may lack IPv6.
        for any in [IpAddr::V6(Ipv6Addr::UNSPECIFIED), IpAddr::V4(Ipv4Addr::UNSPECIFIED)] {
            match platform.bind(&[SocketAddr::new(any, port)]).await {
                Ok(transport) => {
                    warn_unless_default(port);
                    return Ok(transport);
                }
                Err((_, refused)) if os::is_out_of_descriptors(&refused) => {
                    return Err(StartError::System(refused));
                }
                Err((_, refused)) => error = refused,
            }
            if error.kind() == io::ErrorKind::AddrInUse {
                break;
            }
        }
        // Give up if the address itself is unavailable, because every port would fail the same way.
        if error.kind() == io::ErrorKind::AddrNotAvailable {
            return Err(StartError::Bind { addr: (Ipv4Addr::UNSPECIFIED, port).into(), error });
        }
    }
    Err(StartError::NoFreePort { last, error })
}

/// Returns the timestamp for a new session. If it were lower than that of the `previous` session,
/// the node would have to change its session after joining, which some peers report as a restart.
fn session_start(unix_millis: u64, previous: Option<Session>) -> u64 {
    let earliest = previous.map_or(0, |session| session.unix_millis() + 1);
    if earliest > unix_millis + MAX_SESSION_LEAD_MILLIS {
        return unix_millis;
    }
    unix_millis.max(earliest)
}

fn warn_unless_default(port: u16) {
    if port != DEFAULT_PORT {
        tracing::warn!(
            "port {DEFAULT_PORT} is taken, so this node listens on {port}: firewalls must allow it. To fail instead, set the bind address"
        );
    }
}

fn random_number(platform: &dyn Platform, node: &str) -> Result<u64, StartError> {
    let bytes = platform.random_bytes(node).map_err(StartError::System)?;
    Ok(u64::from_le_bytes(*bytes.first_chunk().expect("32 bytes are more than 8")))
}
