//! The settings of a node. [`Builder::start`] checks all of them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use chisme_proto::{
    ClusterName, Config, Cookie, DEFAULT_PORT, Detector, Encryption, IpNet, KERNEL_PORT, NameError,
    NodeName, Record, SeedCadence, Service, Session, Sibling, VersionRange,
};
use tokio::sync::watch;

use super::cookie_cache::key_ring;
use super::handle::Cluster;
use crate::driver::SaveCookie;
use crate::platform::{OperatingSystem, Platform};
use crate::seed::{self, ResolverSettings, Seed, SeedSource};
use crate::testing::Host;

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
    /// The settings contradict each other or are out of range. The text says which.
    #[error("{0}")]
    Config(String),
    /// The system cannot run the node: it has no thread or no random numbers for it.
    #[error("cannot run the node: {0}")]
    System(io::Error),
}

/// Collects the settings of a node; [`start`](Self::start) checks them.
#[must_use = "a builder does nothing until it is started"]
pub struct Builder {
    pub(super) name: String,
    pub(super) cluster: Option<String>,
    pub(super) cookie: Option<Cookie>,
    pub(super) accepted: Vec<Cookie>,
    pub(super) bind: Vec<SocketAddr>,
    pub(super) advertise: Vec<SocketAddr>,
    pub(super) seeds: Vec<String>,
    pub(super) sources: Vec<Box<dyn SeedSource>>,
    pub(super) resolver: ResolverSettings,
    pub(super) detector: Detector,
    pub(super) cadence: SeedCadence,
    pub(super) versions: VersionRange,
    pub(super) session: Option<Session>,
    pub(super) siblings: Option<watch::Receiver<Vec<Sibling>>>,
    pub(super) record: Record,
    pub(super) max_members: Option<usize>,
    pub(super) forget_after: Option<Duration>,
    pub(super) lifelines: bool,
    pub(super) had_peers: bool,
    pub(super) require_seeds: bool,
    pub(super) encryption: Encryption,
    pub(super) allowed: Vec<IpNet>,
    pub(super) save_cookie: Option<SaveCookie>,
    pub(super) platform: Arc<dyn Platform>,
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut builder = f.debug_struct("Builder");
        builder.field("name", &self.name).field("seeds", &self.seeds).finish_non_exhaustive()
    }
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
            require_seeds: false,
            encryption: Encryption::Off,
            allowed: Vec::new(),
            save_cookie: None,
            platform: Arc::new(OperatingSystem),
        }
    }

    /// Sets the secret that all nodes of the cluster share. Required.
    pub fn cookie(mut self, cookie: Cookie) -> Self {
        self.cookie = Some(cookie);
        self
    }

    /// Also accepts datagrams that are sealed with this cookie, so that the cookie can be changed
    /// node by node. Name at most [`MAX_ACCEPTED_KEYS`](crate::keys::MAX_ACCEPTED_KEYS).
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

    /// Sets whether the node is only [ready](Cluster::readiness) after it has joined, or when its seeds resolve to itself
    /// alone. Turn it on if the seeds list all running nodes, as a headless service of Kubernetes does. Default false.
    ///
    /// Without it, the node also counts as the first one if the seed names do not exist, or if no process runs at any seed
    /// address. A network partition at its start looks the same.
    pub const fn require_seeds(mut self, require_seeds: bool) -> Self {
        self.require_seeds = require_seeds;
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
    /// the 16 ports from there.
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

    /// Registers a service from the start of the node until [`Cluster::deregister`]. If an id is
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

    /// Runs the node on a simulated host, for [tests under partitions](crate::testing). Default: this machine.
    pub fn run_on(mut self, host: Host) -> Self {
        self.platform = host.0;
        self
    }

    /// Sets the protocol versions that the node supports, for tests of upgrades.
    #[doc(hidden)]
    pub fn versions(mut self, versions: VersionRange) -> Self {
        self.versions = versions;
        self
    }

    /// Sets the session, for tests. Default: the current time and random bits.
    #[doc(hidden)]
    pub fn session(mut self, session: Session) -> Self {
        self.session = Some(session);
        self
    }

    /// Sets the other nodes on this host. The sender of the channel keeps the list current. A peer
    /// that dials this node to find one of them by name gets its port.
    #[doc(hidden)]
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

    pub(super) fn cluster(&self) -> Result<ClusterName, StartError> {
        match &self.cluster {
            Some(text) => Ok(ClusterName::parse(text)?),
            None => Ok(ClusterName::default()),
        }
    }

    /// Returns the settings of the node, apart from those that depend on its sockets. Stretching the cookie takes about 25 ms.
    pub(super) fn config(&self, cluster: &ClusterName) -> Result<Config, StartError> {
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
        config.require_seeds = self.require_seeds;
        config.allowed.clone_from(&self.allowed);
        config.validate().map_err(|error| StartError::Config(error.to_string()))?;
        Ok(config)
    }
}

/// Checks the addresses that the user wants.
pub(super) fn check_bind(requested: &[SocketAddr]) -> Result<(), StartError> {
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
