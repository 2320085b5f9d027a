//! The settings of a node. [`Builder::start`] checks all of them.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chisme_proto::{
    ClusterName, Command, Config, ConfigError, Cookie, DEFAULT_PORT, Detector, Encryption,
    Identity, Input, IpNet, KERNEL_PORT, NameError, Node, NodeName, PORT_SPAN, QuorumCount, Record,
    SeedCadence, Service, Session, Sibling, VersionRange, is_allowed,
};
use tokio::sync::{Semaphore, broadcast, mpsc, oneshot, watch};
use tracing::Instrument;

use super::cookie_cache::key_ring;
use super::handle::{Channels, Cluster, FixedSettings};
use super::messages::MAX_IN_FLIGHT;
use crate::driver::{Driver, Ended, Publisher, SaveCookie, State};
use crate::net::interfaces::{self, GuessedEndpoints};
use crate::net::lifelines::Lifelines;
use crate::net::udp::Sockets;
use crate::seed::{self, Resolver, ResolverSettings, Seed, SeedSource, Seeds, dns_sources};
use crate::system::alarm::Alarm;
use crate::system::thread;
use crate::view::clock::Clock;
use crate::view::event::EVENT_CAPACITY;
use crate::view::snapshot::Published;
use crate::view::subscriptions::{Deliverer, Subscriptions};

/// The maximum number of requests that wait for the driver.
const REQUEST_CAPACITY: usize = 64;

/// Why a node cannot start. No socket or task is left behind.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The name of the node or of the cluster is not valid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// No cookie was given.
    #[error("a node needs a cookie: the secret that its cluster shares")]
    NoCookie,
    /// A seed is not valid.
    #[error(transparent)]
    Seed(#[from] seed::ParseSeedError),
    /// A requested address cannot be bound.
    #[error("cannot bind {addr}, the address asked for: {error}")]
    Bind {
        /// The address.
        addr: SocketAddr,
        /// The error of the system.
        error: io::Error,
    },
    /// No port of the default range can be bound.
    #[error(
        "cannot bind any port from {DEFAULT_PORT} to {last}, the default range: {error}; give a port of its own to each further node of this host"
    )]
    NoFreePort {
        /// The last port that was tried.
        last: u16,
        /// The error of the system.
        error: io::Error,
    },
    /// More than one address of the same family was given.
    #[error("bind takes one IPv4 and one IPv6 address at most; a second one is {0}")]
    TooManyAddresses(SocketAddr),
    /// The settings contradict each other or are out of range.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The operating system can start no thread.
    #[error("the node needs a thread, and the system can start none: {0}")]
    Thread(io::Error),
    /// The operating system returned no random numbers.
    #[error("the operating system gives no random numbers: {0}")]
    Random(String),
}

/// Collects the settings of a node; [`start`](Self::start) checks them.
pub struct Builder {
    name: String,
    cluster: Option<String>,
    cookie: Option<Cookie>,
    accepted: Vec<Cookie>,
    bind: Vec<SocketAddr>,
    advertise: Vec<SocketAddr>,
    seeds: Vec<String>,
    sources: Vec<Box<dyn SeedSource>>,
    resolver: ResolverSettings,
    detector: Detector,
    cadence: SeedCadence,
    versions: VersionRange,
    session: Option<Session>,
    siblings: Option<watch::Receiver<Vec<Sibling>>>,
    record: Record,
    max_members: Option<usize>,
    forget_after: Option<Duration>,
    lifelines: bool,
    had_peers: bool,
    encryption: Encryption,
    allowed: Vec<IpNet>,
    save_cookie: Option<SaveCookie>,
}

impl Cluster {
    /// Returns a builder for a node called `name`, which must have the form `name@host`.
    pub fn builder(name: &str) -> Builder {
        Builder::new(name)
    }
}

impl Builder {
    fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            cluster: None,
            cookie: None,
            accepted: Vec::new(),
            bind: Vec::new(),
            advertise: Vec::new(),
            seeds: Vec::new(),
            sources: Vec::new(),
            resolver: ResolverSettings::default(),
            detector: Detector::default(),
            cadence: SeedCadence::default(),
            versions: VersionRange::default(),
            session: None,
            siblings: None,
            record: Record::default(),
            max_members: None,
            forget_after: None,
            lifelines: true,
            had_peers: false,
            encryption: Encryption::Off,
            allowed: Vec::new(),
            save_cookie: None,
        }
    }

    /// Sets the secret that all nodes of the cluster share. Required.
    pub fn cookie(mut self, cookie: Cookie) -> Self {
        self.cookie = Some(cookie);
        self
    }

    /// Also accepts datagrams that are sealed with this cookie, so that the cookie can be changed
    /// node by node. Name at most [`MAX_ACCEPTED_KEYS`](crate::MAX_ACCEPTED_KEYS).
    pub fn accept_cookie(mut self, cookie: Cookie) -> Self {
        self.accepted.push(cookie);
        self
    }

    /// Sets what happens when a member changes the cookie of the cluster, as `chisme keys rotate` does: `save` must store
    /// the new cookie where the next start of this process finds it, and return whether that succeeded. Without this, or if
    /// it fails, the process cannot join after a restart, and the member that changes the cookie is told so. `save` may block.
    pub fn save_cookie(mut self, save: impl Fn(Cookie) -> bool + Send + Sync + 'static) -> Self {
        self.save_cookie = Some(Arc::new(save));
        self
    }

    /// Sets whether the node encrypts its datagrams, and whether it drops plain ones. Default: [`Encryption::Off`], which
    /// only authenticates them.
    pub const fn encryption(mut self, encryption: Encryption) -> Self {
        self.encryption = encryption;
        self
    }

    /// Adds a network in which other nodes may have their addresses. The node drops datagrams and connections from
    /// elsewhere, never sends there, and ignores members without an allowed address. All nodes should have the same
    /// networks. Default: all.
    pub fn allow(mut self, network: IpNet) -> Self {
        self.allowed.push(network);
        self
    }

    /// Sets the maximum number of other members. The node rejects newcomers beyond it. Default
    /// 65,536. If other members let more in, the node logs a warning, and lists up to twice as many.
    pub const fn max_members(mut self, members: usize) -> Self {
        self.max_members = Some(members);
        self
    }

    /// Sets whether the previous process of this node had peers. If so, the node is [joining](crate::NodeState::Joining) for
    /// up to 90 s even if it has no seeds, because those peers will look for it. Default false.
    pub const fn had_peers(mut self, had_peers: bool) -> Self {
        self.had_peers = had_peers;
        self
    }

    /// Sets whether the node keeps idle TCP connections to three members, and accepts those of others on the port that
    /// it has for UDP. They show at once that a process has ended. Default true.
    pub const fn lifelines(mut self, lifelines: bool) -> Self {
        self.lifelines = lifelines;
        self
    }

    /// Sets the name of the cluster. Nodes of clusters with different names ignore each other.
    /// Default `default`.
    pub fn cluster_name(mut self, name: &str) -> Self {
        self.cluster = Some(name.to_owned());
        self
    }

    /// Sets how long the node remembers members that are down, and tries to reach them. Default: 72 hours. Parts of a cluster
    /// that were apart for longer still find each other by their seeds.
    pub const fn forget_after(mut self, time: Duration) -> Self {
        self.forget_after = Some(time);
        self
    }

    /// Adds a local address to bind: one, or one of each family. With port 0 the system chooses the
    /// port. Default: all addresses of both families, on [`DEFAULT_PORT`] or the next free one of
    /// the [`PORT_SPAN`] ports from there.
    pub fn bind(mut self, addr: SocketAddr) -> Self {
        self.bind.push(addr);
        self
    }

    /// Sets the address that peers use to reach this node, once per family. Port 0 stands for the
    /// bound port. Default: the bound address, or the source address that the system would choose.
    pub fn advertise(mut self, addr: SocketAddr) -> Self {
        self.advertise.push(addr);
        self
    }

    /// Adds a seed, where the node looks for first contacts. [`Seed`] lists the formats.
    pub fn seed(mut self, seed: &str) -> Self {
        self.seeds.push(seed.to_owned());
        self
    }

    /// Adds another source of first contacts.
    pub fn seed_source(mut self, source: impl SeedSource) -> Self {
        self.sources.push(Box::new(source));
        self
    }

    /// Adds a tag that the node has from its start; see [`Cluster::merge_tags`]. If a key is given
    /// twice, the last value counts.
    pub fn tag(mut self, key: &str, value: &str) -> Self {
        self.record.tags.insert(key.to_owned(), value.to_owned());
        self
    }

    /// Registers a service from the start of the node until [`Cluster::deregister`]. If a name is
    /// given twice, the last service counts.
    pub fn service(mut self, service: Service) -> Self {
        self.record = self.record.with_service(service);
        self
    }

    /// Sets how host names are resolved.
    pub fn resolver(mut self, settings: ResolverSettings) -> Self {
        self.resolver = settings;
        self
    }

    /// Sets the parameters of the failure detector.
    pub fn detector(mut self, detector: Detector) -> Self {
        self.detector = detector;
        self
    }

    /// Sets how often the node looks its seeds up.
    pub fn seed_cadence(mut self, cadence: SeedCadence) -> Self {
        self.cadence = cadence;
        self
    }

    /// Sets the protocol versions that the node supports, for tests of upgrades.
    pub fn versions(mut self, versions: VersionRange) -> Self {
        self.versions = versions;
        self
    }

    /// Sets the session, for tests. Default: the current time and random bits.
    pub fn session(mut self, session: Session) -> Self {
        self.session = Some(session);
        self
    }

    /// Sets the other nodes on this host. The sender of the channel keeps the list current. A peer
    /// that dials this node to find one of them by name gets its port.
    pub fn siblings(mut self, siblings: watch::Receiver<Vec<Sibling>>) -> Self {
        self.siblings = Some(siblings);
        self
    }

    /// Checks the settings, as [`start`](Self::start) does, but opens no socket and starts nothing.
    ///
    /// # Errors
    /// [`StartError`] if a setting is wrong.
    pub fn check(&self) -> Result<(), StartError> {
        NodeName::parse(&self.name)?;
        for seed in &self.seeds {
            seed.parse::<Seed>()?;
        }
        check_bind(&self.bind)?;
        self.config(&self.cluster()?)?;
        Ok(())
    }

    fn cluster(&self) -> Result<ClusterName, StartError> {
        match &self.cluster {
            Some(text) => Ok(ClusterName::parse(text)?),
            None => Ok(ClusterName::default()),
        }
    }

    /// Returns the settings of the node, apart from those that depend on its sockets. Stretching the cookie takes about 25 ms.
    fn config(&self, cluster: &ClusterName) -> Result<Config, StartError> {
        let cookie = self.cookie.as_ref().ok_or(StartError::NoCookie)?;
        let keys = key_ring(cookie, &self.accepted, cluster);
        let mut config = Config::new(keys.encrypting(self.encryption));
        config.detector = self.detector.clone();
        config.seeds = self.cadence.clone();
        config.versions = self.versions;
        config.record = self.record.clone();
        config.max_members = self.max_members.unwrap_or(config.max_members);
        config.forget_after = self.forget_after.unwrap_or(config.forget_after);
        config.lifelines = self.lifelines;
        config.had_peers = self.had_peers;
        config.allowed.clone_from(&self.allowed);
        config.validate()?;
        Ok(config)
    }

    /// Starts the node. Returns as soon as its sockets are open, without waiting for the seeds.
    ///
    /// The node runs on a thread of its own, so no task of the service can hold it up. Its seed sources run there, too, and
    /// must not block. The methods of [`Cluster`] need a tokio runtime with I/O and time enabled.
    ///
    /// # Errors
    /// [`StartError`] if a setting is wrong. Nothing was started then.
    pub async fn start(self) -> Result<Cluster, StartError> {
        // First of all: a process that starts later may stretch its cookie sooner, and must not count as older.
        let session = match self.session {
            Some(session) => session,
            None => new_session()?,
        };
        let (sender, started) = oneshot::channel();
        let spawned = thread::run(
            move || self.run(session, sender),
            // Runs when the runtime and its sockets are gone.
            |ended: Option<Ended>| {
                if let Some(ended) = ended {
                    ended.notify();
                }
            },
        );
        spawned.map_err(StartError::Thread)?;
        match started.await {
            Ok(result) => result,
            Err(_) => Err(StartError::Thread(io::Error::other("it has no event loop left"))),
        }
    }

    /// Runs the node to its end. As soon as its sockets are open, `sender` gets its handle.
    async fn run(
        self,
        session: Session,
        sender: oneshot::Sender<Result<Cluster, StartError>>,
    ) -> Option<Ended> {
        let (handle, driver) = match self.open(session) {
            Ok(opened) => opened,
            Err(error) => {
                _ = sender.send(Err(error));
                return None;
            }
        };
        // The caller may have dropped its future.
        _ = sender.send(Ok(handle));
        let span = crate::telemetry::log::span(driver.node.name());
        Some(driver.run().instrument(span).await)
    }

    /// Opens the sockets, and returns the node with its handle.
    pub(crate) fn open(self, session: Session) -> Result<(Cluster, Driver), StartError> {
        let name = NodeName::parse(&self.name)?;
        let cluster = self.cluster()?;
        let mut config = self.config(&cluster)?;
        let resolver = Resolver::new(self.resolver);
        let mut sources = self.sources;
        sources.extend(dns_sources(&self.seeds, &resolver)?);
        let seeds = Arc::new(Seeds::new(sources).allowing(&self.allowed));
        let sockets = bind(&self.bind)?;

        let bound = sockets.local_addrs();
        let (endpoints, guessed) = interfaces::advertised(&bound, &self.advertise);
        let is_reachable = endpoints.iter().any(|addr| is_allowed(addr.ip(), &self.allowed));
        if !guessed && !is_reachable {
            tracing::warn!(
                "this node allows only networks without its own address {endpoints}: nodes with the same networks ignore it"
            );
        }
        config.endpoint_is_guess = guessed;
        config.addresses = interfaces::addresses();
        let key = config.keys.id();
        let identity = Identity { name: name.clone(), session, endpoints };
        let clock = Clock::start();
        let mut node = Node::new(config, identity, random_bytes()?, clock.now())?;
        if self.save_cookie.is_some() {
            // The caller took this cookie from where the next start finds it, so it counts as saved.
            node.handle_input(Input::Command(Command::SetSaved(key)), clock.now());
        }

        let (request_sender, requests) = mpsc::channel(REQUEST_CAPACITY);
        let (snapshots, snapshot_receiver) = watch::channel(Published::of(&node, &clock, 0));
        let (events, event_receiver) = broadcast::channel(EVENT_CAPACITY);
        let (stopped, stopped_receiver) = watch::channel(None);
        let (contacts, contacts_receiver) = watch::channel(QuorumCount::default());
        let subscriptions = Arc::new(Subscriptions::default());
        let messages = Deliverer(Arc::clone(&subscriptions));
        let publisher = Publisher { snapshots, contacts, events, messages, stopped };
        let handle = Cluster::new(
            Channels {
                requests: request_sender,
                snapshots: snapshot_receiver,
                contacts: contacts_receiver,
                clock: clock.clone(),
                events: event_receiver,
                subscriptions,
                publishing: Semaphore::new(MAX_IN_FLIGHT),
                stopped: stopped_receiver,
            },
            FixedSettings { name, cluster, bound, resolver, allowed: self.allowed.clone() },
        );
        let siblings = self.siblings;
        let guess = guessed.then(|| GuessedEndpoints::new(sockets.local_addrs(), endpoints));
        let state = State::default();
        let lifelines = if self.lifelines {
            Lifelines::listen(&sockets, &self.allowed)
        } else {
            Lifelines::none()
        };
        let driver = Driver {
            node,
            clock,
            alarm: Alarm::new(),
            sockets,
            lifelines,
            requests,
            siblings,
            guess,
            seeds,
            save_cookie: self.save_cookie,
            publisher,
            state,
        };
        Ok((handle, driver))
    }
}

/// Checks the addresses that the user wants.
fn check_bind(requested: &[SocketAddr]) -> Result<(), StartError> {
    for family in [SocketAddr::is_ipv4, SocketAddr::is_ipv6] {
        if let Some(&second) = requested.iter().filter(|addr| family(addr)).nth(1) {
            return Err(StartError::TooManyAddresses(second));
        }
    }
    for &addr in requested {
        if addr.port() == KERNEL_PORT {
            let why = "this port must stay closed, because others ask there whether the host lives";
            return Err(StartError::Bind { addr, error: io::Error::other(why) });
        }
    }
    Ok(())
}

fn bind(requested: &[SocketAddr]) -> Result<Sockets, StartError> {
    check_bind(requested)?;
    if !requested.is_empty() {
        return Sockets::bind(requested).map_err(|(addr, error)| StartError::Bind { addr, error });
    }
    let last = DEFAULT_PORT + PORT_SPAN - 1;
    Sockets::bind_first_free(DEFAULT_PORT..=last)
        .map_err(|error| StartError::NoFreePort { last, error })
}

fn new_session() -> Result<Session, StartError> {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let millis = u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX);
    let [a, b, c, d, ..] = random_bytes()?;
    Ok(Session::new(millis, u32::from_be_bytes([a, b, c, d])))
}

fn random_bytes() -> Result<[u8; 32], StartError> {
    use rand::TryRng;
    let mut bytes = [0; 32];
    rand::rngs::SysRng
        .try_fill_bytes(&mut bytes)
        .map_err(|error| StartError::Random(error.to_string()))?;
    Ok(bytes)
}
