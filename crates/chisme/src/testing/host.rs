//! A simulated host: the clock of a tokio runtime, seeded randomness, and a simulated network.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::memory::clock::HostClock;
use super::memory::hosts::HostId;
use super::memory::port;
use super::memory::state::SharedState;
use crate::platform::{Bound, Platform};
use crate::seed::{NameService, Resolver, ResolverSettings, SeedError, Target};
use crate::system::BoxFuture;
use crate::system::alarm::Alarm;
use crate::system::thread::NodeThread;

/// The wall-clock time at which every simulation starts, as a Unix timestamp.
const EPOCH: Duration = Duration::from_secs(1_800_000_000);

/// How long a simulated node takes to start. The delay ensures that consecutive nodes have distinct
/// start times, and lets a dropped node release its port before a successor binds it.
const START_DELAY: Duration = Duration::from_millis(1);

/// A simulated host, for [`Builder::run_on`](crate::Builder::run_on). Clone it to run several nodes
/// there.
///
/// A host takes any address that its nodes bind or advertise, and its name works as a seed. Its
/// nodes run as tasks on the tokio runtime in which the host was created.
#[derive(Clone, Debug)]
pub struct Host(pub(crate) Arc<dyn Platform>);

impl Host {
    /// Creates a host on the current runtime. `elapsed` is the time since the simulation started.
    pub(super) fn new(
        state: SharedState,
        id: HostId,
        rng_seed: u64,
        elapsed: Duration,
        clock_rate: f64,
    ) -> Self {
        let rng = Mutex::new(host_rng(rng_seed, id, elapsed));
        Self(Arc::new(Simulated { state, id, clock: HostClock::new(elapsed), clock_rate, rng }))
    }
}

/// Returns a generator whose sequence differs for every host and every restart.
pub(super) fn host_rng(rng_seed: u64, host: HostId, elapsed: Duration) -> ChaCha8Rng {
    let mut key = [0; 32];
    key[..8].copy_from_slice(&rng_seed.to_le_bytes());
    key[8..16].copy_from_slice(&elapsed.as_nanos().to_le_bytes()[..8]);
    key[16..].copy_from_slice(&host.automatic_ip().to_ipv6_mapped().octets());
    ChaCha8Rng::from_seed(key)
}

#[derive(Debug)]
struct Simulated {
    state: SharedState,
    id: HostId,
    clock: HostClock,
    /// The rate of this host's monotonic clock relative to simulation time.
    clock_rate: f64,
    rng: Mutex<ChaCha8Rng>,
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

    fn alarm(&self) -> Alarm {
        Alarm::of_runtime()
    }

    fn random_bytes(&self, node: &str) -> io::Result<[u8; 32]> {
        let mut key: [u8; 32] = self.rng.lock().unwrap_or_else(PoisonError::into_inner).random();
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
}

/// Resolves the names of simulated hosts.
#[derive(Debug)]
struct HostNames(SharedState);

impl HostNames {
    fn answer<T>(&self, name: &str, records: Option<Vec<T>>) -> Result<Vec<T>, SeedError> {
        if records.is_none() {
            self.0.lock().unknown_seed = Some(name.to_owned());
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
