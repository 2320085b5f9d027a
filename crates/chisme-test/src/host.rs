//! A simulated host: the clock of a tokio runtime, seeded randomness, and a simulated network.

use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use chisme::internal::{Resolver, ResolverSettings};
use chisme::seed::SeedError;
use chisme::test_util::{
    Alarm, Bound, BoxFuture, NameService, NodeThread, Platform, ReadRight, Target,
};
use chisme_proto::Subject;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use crate::links::clock::HostClock;
use crate::links::hosts::HostId;
use crate::links::port;
use crate::links::state::SharedState;

/// The wall-clock time at which every simulation starts, as a Unix timestamp.
pub const EPOCH: Duration = Duration::from_secs(1_800_000_000);

/// How long a simulated node takes to start. The delay ensures that consecutive nodes have distinct
/// start times, and lets a dropped node release its port before a successor binds it.
const START_DELAY: Duration = Duration::from_millis(1);

/// A simulated host, for [`Builder::run_on`](chisme::Builder::run_on). Clone it to run several
/// nodes there.
///
/// A host takes any address that its nodes bind or advertise, and its name works as a seed. Its
/// nodes run as tasks on the tokio runtime in which the host was created.
#[derive(Clone, Debug)]
pub struct Host(Arc<dyn Platform>);

/// What a host belongs to: a [`Network`](crate::Network), or a process of `chisme-faults`.
///
/// The provided methods suit an owner that sends no signals and chooses no faults.
pub trait Owner: Debug + Send + Sync + 'static {
    /// Returns the random seed of the host. It is called once, when a node first needs it.
    fn rng_seed(&self) -> u64;

    /// See [`Platform::shutdown_signal`].
    fn shutdown_signal(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    /// See [`Platform::note_timeout`].
    fn note_timeout(&self, _timeout: Duration) {}

    /// See [`Platform::note_candidacy`].
    fn note_candidacy(&self, _subject: Subject, _right: ReadRight) {}
}

/// Creates a host on the current runtime. `elapsed` is the time since the simulation started.
pub fn new_host(
    state: SharedState,
    id: HostId,
    owner: impl Owner,
    elapsed: Duration,
    clock_rate: f64,
) -> Host {
    let clock = HostClock::new(elapsed);
    let owner = Box::new(owner);
    Host(Arc::new(Simulated { state, id, clock, clock_rate, owner, rng: Mutex::default() }))
}

impl From<Host> for Arc<dyn Platform> {
    fn from(host: Host) -> Self {
        host.0
    }
}

#[derive(Debug)]
struct Simulated {
    state: SharedState,
    id: HostId,
    clock: HostClock,
    /// The rate of this host's monotonic clock relative to simulation time.
    clock_rate: f64,
    owner: Box<dyn Owner>,
    /// Created on first use, so that only a node takes random numbers from the owner.
    rng: Mutex<Option<ChaCha8Rng>>,
}

impl Platform for Simulated {
    fn spawn(
        &self,
        node: BoxFuture<'static, ()>,
        on_end: Box<dyn Send>,
    ) -> io::Result<Option<NodeThread>> {
        let task = self.clock.runtime.spawn(async move {
            let _on_end = on_end;
            tokio::time::sleep(START_DELAY).await;
            node.await;
        });
        self.state.lock().add_node(self.id, task.abort_handle());
        Ok(None)
    }

    /// Runs the work inline, since it takes no virtual time.
    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        Box::pin(async { work() })
    }

    fn now(&self) -> Instant {
        self.clock.now().into_std()
    }

    fn uptime(&self) -> Duration {
        self.clock.uptime().mul_f64(self.clock_rate)
    }

    fn time_of_day(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + EPOCH + self.clock.elapsed()
    }

    fn host_name(&self) -> String {
        self.state.lock().hosts.name(self.id).to_owned()
    }

    fn alarm(&self) -> Alarm {
        Alarm::of_runtime()
    }

    fn random_bytes(&self, node: &str) -> io::Result<[u8; 32]> {
        let mut rng = self.rng.lock().unwrap_or_else(PoisonError::into_inner);
        let rng = rng.get_or_insert_with(|| self.id.rng(self.owner.rng_seed(), self.clock.offset));
        let mut key: [u8; 32] = rng.random();
        // Mix in the node name, because two `Host` values created for the same host at the same
        // instant can have identical seeds.
        for (index, byte) in node.bytes().enumerate() {
            key[index % 32] = key[index % 32].rotate_left(1) ^ byte;
        }
        Ok(ChaCha8Rng::from_seed(key).random())
    }

    fn bind<'a>(&'a self, addrs: &'a [SocketAddr]) -> BoxFuture<'a, Bound> {
        Box::pin(async { port::bind(&self.state, self.id, self.clock.clone(), addrs) })
    }

    fn resolver(&self, _: ResolverSettings) -> Resolver {
        Resolver::with(Arc::new(HostNames(self.state.clone())))
    }

    fn shutdown_signal(&self) -> BoxFuture<'static, ()> {
        self.owner.shutdown_signal()
    }

    fn note_timeout(&self, timeout: Duration) {
        self.owner.note_timeout(timeout);
    }

    fn note_candidacy(&self, subject: Subject, right: ReadRight) {
        self.owner.note_candidacy(subject, right);
    }
}

/// Resolves the names of simulated hosts.
#[derive(Debug)]
struct HostNames(SharedState);

impl HostNames {
    fn answer<T>(&self, name: &str, records: Option<Vec<T>>) -> Result<Vec<T>, SeedError> {
        if records.is_none() {
            let mut state = self.0.lock();
            assert!(state.is_open, "{}", unknown_seed(name));
            state.missed_seeds.insert(name.to_owned());
        }
        records.filter(|found| !found.is_empty()).ok_or(SeedError::NoSuchName)
    }

    /// Returns an SRV record for each node on the hosts behind `name`.
    fn srv_records(&self, name: &str) -> Option<Vec<Target>> {
        let mut state = self.0.lock();
        let hosts = state.hosts.behind(name)?.to_vec();
        let mut targets = Vec::new();
        for host in hosts {
            for port in state.ports(host) {
                targets.push(Target { host: state.hosts.name(host).to_owned(), port });
            }
        }
        Some(targets)
    }
}

impl NameService for HostNames {
    fn addresses<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Result<Vec<IpAddr>, SeedError>> {
        let ips = self.0.lock().hosts.resolve(host);
        Box::pin(async { self.answer(host, ips) })
    }

    fn targets<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<Target>, SeedError>> {
        Box::pin(async { self.answer(name, self.srv_records(name)) })
    }
}

/// Returns the error for a seed that a `Network` does not know.
pub(crate) fn unknown_seed(name: &str) -> String {
    format!(
        "the network does not know the seed {name:?}: add it with Network::host or Network::dns_name"
    )
}
