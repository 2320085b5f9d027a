//! Node configuration and its validation: [`Builder`] and [`StartError`].

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use chisme_proto::selection::Retention;
use chisme_proto::{
    ClusterName, Config, Cookie, DEFAULT_PORT, Detector, IpNet, NodeName, Record, SeedCadence,
    Service, Session, Sibling, VersionRange,
};
use tokio::sync::watch;

use super::cookie_cache::{check_count, key_ring};
use super::handle::Cluster;
use super::node_name;
use crate::driver::SaveCookie;
use crate::error::{Error, ErrorKind};
use crate::platform::{self, Platform};
use crate::seed::{Resolver, ResolverSettings, Seed, SeedSource, trimmed};

/// An error from starting a node. No socket or task is left behind.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting is missing, invalid or out of range. The message has the details.
    #[error("{0}")]
    InvalidSetting(String),
    /// A requested address cannot be bound.
    #[error("cannot bind the requested address {addr}: {error}")]
    #[non_exhaustive]
    Bind {
        /// The address that could not be bound.
        addr: SocketAddr,
        /// The operating system error.
        error: io::Error,
    },
    /// No port in the default range can be bound.
    #[error(
        "cannot bind any port from {DEFAULT_PORT} to {last}, the default range: {error}; set an explicit port for each additional node on this host"
    )]
    #[non_exhaustive]
    NoFreePort {
        /// The last port that was tried.
        last: u16,
        /// The operating system error.
        error: io::Error,
    },
    /// The operating system failed to provide a thread, a file descriptor or random numbers.
    #[error("cannot run the node: {0}")]
    System(io::Error),
}

impl StartError {
    pub(super) fn invalid(problem: impl fmt::Display) -> Self {
        Self::InvalidSetting(problem.to_string())
    }
}

impl From<StartError> for Error {
    fn from(error: StartError) -> Self {
        let kind = match error {
            StartError::InvalidSetting(_) => ErrorKind::InvalidInput,
            StartError::Bind { .. } | StartError::NoFreePort { .. } | StartError::System(_) => {
                ErrorKind::System
            }
        };
        Self::wrap(kind, error)
    }
}

/// Configures a node. [`start`](Self::start) validates the settings and starts it.
#[must_use = "a builder does nothing until it is started"]
pub struct Builder {
    pub(super) name: String,
    pub(super) cluster: Option<String>,
    pub(super) cookie: Option<Cookie>,
    pub(super) accepted: Vec<Cookie>,
    pub(super) bind: Vec<SocketAddr>,
    pub(super) advertise: Vec<SocketAddr>,
    pub(super) seeds: Vec<String>,
    pub(super) seed_files: Vec<PathBuf>,
    pub(super) sources: Vec<Box<dyn SeedSource>>,
    pub(super) resolver: ResolverSettings,
    /// Replaces the resolver that the node would create from its settings.
    pub(crate) shared_resolver: Option<Resolver>,
    pub(super) down_after: Duration,
    max_freeze: Option<Duration>,
    pub(crate) cadence: SeedCadence,
    pub(crate) versions: VersionRange,
    pub(crate) previous_session: Option<Session>,
    pub(crate) siblings: Option<watch::Receiver<Vec<Sibling>>>,
    pub(crate) record: Record,
    pub(super) max_members: Option<usize>,
    pub(super) forget_after: Option<Duration>,
    pub(super) record_retention: Option<Duration>,
    pub(super) max_record_memory: Option<usize>,
    pub(super) prefer: Vec<String>,
    pub(crate) retention: Retention,
    pub(super) lifelines: bool,
    pub(super) watch_runtime: bool,
    pub(crate) had_peers: bool,
    pub(super) require_seeds: bool,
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

/// # Starting a node
impl Cluster {
    /// Returns a builder for a node called `name`, which must be unique in its cluster.
    ///
    /// A full name is `name@host`. A name without `@` gets this host's name up to its first dot,
    /// like the agent's `--sname`: on `db-1.example.com`, `web` becomes `web@db-1`. The host part
    /// is only a label, and need not resolve.
    pub fn builder(name: impl AsRef<str>) -> Builder {
        Builder::new(name.as_ref())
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
            seed_files: Vec::new(),
            sources: Vec::new(),
            resolver: ResolverSettings::default(),
            shared_resolver: None,
            down_after: Detector::DEFAULT_DOWN_AFTER,
            max_freeze: None,
            cadence: SeedCadence::default(),
            versions: VersionRange::default(),
            previous_session: None,
            siblings: None,
            record: Record::default(),
            max_members: None,
            forget_after: None,
            record_retention: None,
            max_record_memory: None,
            prefer: Vec::new(),
            retention: Retention::default(),
            lifelines: true,
            watch_runtime: true,
            had_peers: false,
            require_seeds: false,
            allowed: Vec::new(),
            save_cookie: None,
            platform: platform::current(),
        }
    }

    /// Sets the secret that all nodes of the cluster share. Required.
    pub fn cookie(mut self, cookie: Cookie) -> Self {
        self.cookie = Some(cookie);
        self
    }

    /// Adds a cookie that is accepted on incoming datagrams, so that the cookie can be rotated node
    /// by node. Its holders can gossip, but cannot change this node's keys.
    ///
    /// [`start`](Self::start) fails with more than eight such cookies.
    pub fn accept_cookie(mut self, cookie: Cookie) -> Self {
        self.accepted.push(cookie);
        self
    }

    /// Sets the callback that persists a new cookie after a key rotation, such as `chisme keys
    /// rotate`.
    ///
    /// `save` must store the cookie where this process reads it at its next start. It may block.
    /// The node logs its errors.
    ///
    /// If the callback is missing or fails, the process cannot rejoin after a restart. The member
    /// that rotates the key is notified of this.
    pub fn save_cookie(
        mut self,
        save: impl Fn(Cookie) -> std::io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        self.save_cookie = Some(Arc::new(save));
        self
    }

    /// Adds a network to the allowlist of peer addresses. Default: any address is allowed.
    ///
    /// The node drops datagrams and connections from other addresses, does not send to them, and
    /// ignores members without an allowed address. Use the same allowlist on every node.
    pub fn allow(mut self, network: IpNet) -> Self {
        self.allowed.push(network);
        self
    }

    /// Sets the maximum number of other members. Default: 65,536.
    ///
    /// Beyond the limit, the node rejects joining nodes. If other members admit more, the node logs
    /// a warning and lists up to twice the limit.
    pub fn max_members(mut self, members: usize) -> Self {
        self.max_members = Some(members);
        self
    }

    /// Sets whether a node that has met nobody waits for its seeds, instead of starting a cluster.
    /// Default: false.
    ///
    /// By default, the node becomes [ready](Cluster::readiness) on its own if the seed names do not
    /// exist, or if all seeds are silent. A network partition during startup can look the same.
    /// Enable this setting if the seeds list all running nodes, as a Kubernetes headless service
    /// does.
    pub fn require_seeds(mut self, require_seeds: bool) -> Self {
        self.require_seeds = require_seeds;
        self
    }

    /// Enables or disables lifelines: idle TCP connections that reveal a process crash immediately.
    /// Default: true.
    ///
    /// The node keeps lifelines to three members, and accepts incoming lifelines on the same port
    /// number as UDP. If another program has that TCP port, the node logs a warning, and tells its
    /// peers not to connect. Without a TCP port, a pause of this process counts as a dead host.
    pub fn lifelines(mut self, lifelines: bool) -> Self {
        self.lifelines = lifelines;
        self
    }

    /// Sets the cluster name. Nodes with different cluster names ignore each other. Default:
    /// `default`.
    pub fn cluster_name(mut self, name: &str) -> Self {
        self.cluster = Some(name.to_owned());
        self
    }

    /// Sets how long the node remembers down members and tries to reconnect to them. Default: 72
    /// hours.
    ///
    /// After a longer partition, the cluster can still merge through its seeds.
    pub fn forget_after(mut self, time: Duration) -> Self {
        self.forget_after = Some(time);
        self
    }

    /// Sets how long a member that is down or has left keeps its tags and services in
    /// [`Snapshot::departed`](crate::Snapshot::departed). Default: one hour.
    ///
    /// The time is at least one minute, and ends when the node [forgets](Self::forget_after) the
    /// member.
    pub fn record_retention(mut self, time: Duration) -> Self {
        self.record_retention = Some(time);
        self
    }

    /// Narrows [`Cluster::instances`](crate::Cluster::instances) to the nearest instances that
    /// work. `keys` are member tags, nearest first, such as `["zone"]` or `["node", "zone",
    /// "region"]`. A member is near if it has the same value as this node. The key `node` also
    /// matches the same host.
    ///
    /// Default: no preference, because a single instance may get all the load of its zone.
    pub fn prefer(mut self, keys: impl IntoIterator<Item: Into<String>>) -> Self {
        self.prefer = keys.into_iter().map(Into::into).collect();
        self
    }

    /// Limits the memory for the tags and services of other members, in bytes. Default: 64 MiB,
    /// which holds about 300 hosts with 200 services each.
    ///
    /// At the limit, the node first drops the records of departed members. Then it logs a warning,
    /// and reports new members [without their records](crate::Member::is_record_known). Changes of
    /// known members still arrive. They may use a quarter more memory, and beyond that displace the
    /// records of the newest members.
    pub fn max_record_memory(mut self, bytes: usize) -> Self {
        self.max_record_memory = Some(bytes);
        self
    }

    /// Adds a local address to bind, at most one per address family. With port 0, the operating
    /// system chooses the port.
    ///
    /// Default: all IPv4 and IPv6 addresses, on the first free port of the 16 that start at
    /// [`DEFAULT_PORT`].
    pub fn bind(mut self, addr: SocketAddr) -> Self {
        self.bind.push(addr);
        self
    }

    /// Sets the address that peers use to reach this node, at most one per address family. Port 0
    /// means the bound port.
    ///
    /// Default: the bound address, or the source address that the operating system would choose.
    pub fn advertise(mut self, addr: SocketAddr) -> Self {
        self.advertise.push(addr);
        self
    }

    /// Adds a seed: an address or DNS name through which the node joins. The [`seed`](crate::seed)
    /// module lists the formats.
    pub fn seed(mut self, seed: &str) -> Self {
        self.seeds.push(seed.to_owned());
        self
    }

    /// Adds several [seeds](Self::seed). Surrounding whitespace and blank entries are ignored, so
    /// you can pass `list.split(',')`.
    pub fn seeds(mut self, seeds: impl IntoIterator<Item: AsRef<str>>) -> Self {
        self.seeds.extend(trimmed(seeds));
        self
    }

    /// Adds a file of seeds, which is read again at each lookup.
    ///
    /// Seeds are separated by whitespace, and a `#` starts a comment. The limit is 64 KiB.
    pub fn seed_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.seed_files.push(path.into());
        self
    }

    /// Adds a custom source of seed addresses. It runs on a thread of its own.
    pub fn seed_source(mut self, source: impl SeedSource) -> Self {
        self.sources.push(Box::new(source));
        self
    }

    /// Adds an initial tag. If a key is given twice, the last value wins. To change tags later, use
    /// [`Cluster::edit_tags`].
    pub fn tag(mut self, key: &str, value: &str) -> Self {
        self.record.tags.insert(key, value);
        self
    }

    /// Registers a service for the lifetime of the node. If an id is given twice, the last service
    /// wins. To drain or change a service later, use [`Cluster::register`] instead.
    pub fn service(mut self, service: Service) -> Self {
        self.record = self.record.with_service(service);
        self
    }

    /// Adds a name server for resolving the seeds. Name servers are queried in this order, over UDP
    /// and TCP. Default: the system's name servers, and the system resolver.
    #[cfg(feature = "dns")]
    pub fn name_server(mut self, addr: SocketAddr) -> Self {
        self.resolver.nameservers.push(addr);
        self
    }

    /// Sets how soon a dead host is reported down, from 500 ms to five minutes. Default 4 s.
    ///
    /// This is the median time until all members know. A host may pause for 0.7 times as long.
    /// Below the default, idle traffic grows in proportion. Choose at least eight times the longest
    /// round trip; otherwise the node reports
    /// [`HighLatency`](crate::diagnostics::Warning::HighLatency).
    ///
    /// Use the same value on all nodes. While they differ, as in a rolling restart, the shortest
    /// value can get a member reported down everywhere. [`start`](Self::start) fails if the value
    /// is out of range.
    pub fn down_after(mut self, time: Duration) -> Self {
        self.down_after = time;
        self
    }

    /// Sets how long this process may be frozen while its host answers, before it is reported down.
    /// Default 10 s, or [`down_after`](Self::down_after) if that is longer.
    ///
    /// The node announces the value, rounded up to 500 ms. Its peers honour it, but wait at least
    /// for their own `down_after`. It needs [`lifelines`](Self::lifelines).
    ///
    /// [`start`](Self::start) fails if the value is below `down_after` or above one hour.
    pub fn max_freeze(mut self, time: Duration) -> Self {
        self.max_freeze = Some(time);
        self
    }

    /// Sets whether the node acts as frozen while the tokio runtime that calls
    /// [`start`](Self::start) is stalled, for example by a deadlock. Default true.
    ///
    /// A runtime is stalled once it has had work for over a second without making progress. Callers
    /// then drop the node's services within a few seconds, and peers report the node down after
    /// [`max_freeze`](Self::max_freeze). It returns when the runtime resumes. A runtime that works
    /// through a long queue of tasks is not stalled, and neither is one that has shut down.
    ///
    /// A frozen node neither votes nor renews its leases, and its streams and waits see no updates
    /// from peers. Other threads can still change its tags and services, and leave. Calls that need
    /// a peer, such as `publish`, `ping` and `connect`, fail as `Stalled` after 5 s.
    ///
    /// If a long computation looks like a stall, call `tokio::task::yield_now` between its steps,
    /// or move it to `spawn_blocking`. Turn the watch off if you enter a current-thread runtime
    /// only now and then, with `block_on`. The price is that **a deadlocked leader or key owner is
    /// then never replaced**.
    pub fn watch_runtime(mut self, enabled: bool) -> Self {
        self.watch_runtime = enabled;
        self
    }

    /// Runs the node on a `Host` of the crate `chisme-test`, which enables this method. Default:
    /// this machine, or the host of the simulated process that has created the builder.
    #[cfg(feature = "test-util")]
    pub fn run_on(mut self, host: impl Into<Arc<dyn Platform>>) -> Self {
        self.platform = host.into();
        self
    }

    /// Validates the settings like [`start`](Self::start), without opening sockets or starting the
    /// node.
    ///
    /// # Errors
    /// [`StartError`] if a setting is invalid.
    pub fn check(&self) -> Result<(), StartError> {
        self.node_name()?;
        for seed in &self.seeds {
            seed.parse::<Seed>().map_err(StartError::invalid)?;
        }
        check_bind(&self.bind)?;
        self.config(&self.cluster()?)?;
        Ok(())
    }

    pub(super) fn node_name(&self) -> Result<NodeName, StartError> {
        node_name::parse(&self.name, &*self.platform).map_err(StartError::invalid)
    }

    pub(super) fn cluster(&self) -> Result<ClusterName, StartError> {
        match &self.cluster {
            Some(text) => ClusterName::parse(text).map_err(StartError::invalid),
            None => Ok(ClusterName::default()),
        }
    }

    /// Builds the protocol configuration, except for the fields that depend on the sockets. Blocks
    /// for about 25 ms to stretch each uncached cookie.
    pub(super) fn config(&self, cluster: &ClusterName) -> Result<Config, StartError> {
        let Some(cookie) = &self.cookie else {
            return Err(StartError::invalid(
                "no cookie: set the cluster's shared secret with Builder::cookie",
            ));
        };
        check_count(&self.accepted).map_err(StartError::invalid)?;
        let keys = key_ring(cookie, &self.accepted, cluster);
        let mut config = Config::new(keys);
        config.detector =
            Detector::new(self.down_after, self.max_freeze).map_err(StartError::invalid)?;
        config.seeds = self.cadence.clone();
        config.versions = self.versions;
        config.record = self.record.clone();
        config.max_members = self.max_members.unwrap_or(config.max_members);
        config.forget_after = self.forget_after.unwrap_or(config.forget_after);
        config.record_retention = self.record_retention.unwrap_or(config.record_retention);
        config.max_record_memory = self.max_record_memory.unwrap_or(config.max_record_memory);
        config.lifelines = self.lifelines;
        config.had_peers = self.had_peers;
        config.require_seeds = self.require_seeds;
        config.allowed.clone_from(&self.allowed);
        config.validate().map_err(StartError::invalid)?;
        Ok(config)
    }
}

/// Validates the bind addresses: at most one per address family.
pub(super) fn check_bind(requested: &[SocketAddr]) -> Result<(), StartError> {
    for family in [SocketAddr::is_ipv4, SocketAddr::is_ipv6] {
        if let Some(&second) = requested.iter().filter(|addr| family(addr)).nth(1) {
            return Err(StartError::invalid(format!(
                "cannot also bind {second}: expected at most one IPv4 and one IPv6 address"
            )));
        }
    }
    Ok(())
}
