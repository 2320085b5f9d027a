//! A simulated host: the clock of a tokio runtime, seeded randomness, and a simulated network.

use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use crate::net::transport::Transport;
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
/// A host has one IP address, and its name works as a seed. Its nodes run as tasks on the tokio
/// runtime in which the host was created.
#[derive(Clone, Debug)]
pub struct Host(pub(crate) Arc<dyn Platform>);

/// A simulated host's connection to its network.
pub(super) trait Link: Debug + Send + Sync + 'static {
    /// Returns this host's IP address.
    fn ip(&self) -> IpAddr;

    /// Binds a port on this host. Port 0 selects a free port.
    fn bind(&self, port: u16) -> BoxFuture<'_, io::Result<Box<dyn Transport>>>;

    /// Resolves a simulated host's name to its IP address.
    fn look_up<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Option<IpAddr>>;

    /// Returns the rate of this host's monotonic clock relative to simulation time.
    fn clock_rate(&self) -> f64 {
        1.0
    }

    /// Registers a node's task, so that the network can abort it to simulate a crash.
    fn adopt(&self, _node: AbortHandle) {}
}

impl Host {
    /// Creates a host. `elapsed` is the time since the simulation started.
    pub(super) fn new(link: impl Link, rng_seed: u64, elapsed: Duration) -> Self {
        // Mix the IP address and elapsed time into the seed, so that every host and every restart
        // gets a different random sequence.
        let ip = match link.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        let mut key = [0; 32];
        key[..8].copy_from_slice(&rng_seed.to_le_bytes());
        key[8..16].copy_from_slice(&elapsed.as_nanos().to_le_bytes()[..8]);
        key[16..].copy_from_slice(&ip.octets());
        Self(Arc::new(Simulated {
            clock_rate: link.clock_rate(),
            link: Arc::new(link),
            runtime: Handle::current(),
            created: tokio::time::Instant::now().into_std(),
            created_at: SystemTime::UNIX_EPOCH + EPOCH + elapsed,
            rng: Mutex::new(ChaCha8Rng::from_seed(key)),
        }))
    }
}

#[derive(Debug)]
struct Simulated {
    link: Arc<dyn Link>,
    runtime: Handle,
    clock_rate: f64,
    /// The host's creation time on the monotonic clock. `created_at` is the wall-clock equivalent.
    created: Instant,
    created_at: SystemTime,
    rng: Mutex<ChaCha8Rng>,
}

impl Platform for Simulated {
    fn spawn(
        &self,
        node: BoxFuture<'static, ()>,
        on_end: Box<dyn Send>,
    ) -> io::Result<Option<NodeThread>> {
        let task = self.runtime.spawn(async move {
            let _on_end = on_end;
            tokio::time::sleep(START_DELAY).await;
            node.await;
        });
        self.link.adopt(task.abort_handle());
        Ok(None)
    }

    /// Runs the work inline, since it takes no virtual time.
    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        Box::pin(async { work() })
    }

    fn now(&self) -> Instant {
        // Enter this host's runtime to read the right clock: each turmoil host has its own, and the
        // caller may be running on another host.
        let _runtime = self.runtime.enter();
        tokio::time::Instant::now().into_std()
    }

    fn uptime(&self) -> Duration {
        (self.now() - self.created).mul_f64(self.clock_rate)
    }

    fn time_of_day(&self) -> SystemTime {
        self.created_at + (self.now() - self.created)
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
        Box::pin(async move {
            let own = self.link.ip();
            for &addr in addrs {
                if !addr.ip().is_unspecified() && addr.ip() != own {
                    let why = format!("the only address of this simulated host is {own}");
                    return Err((addr, io::Error::new(io::ErrorKind::AddrNotAvailable, why)));
                }
            }
            self.link.bind(addrs[0].port()).await.map_err(|error| (addrs[0], error))
        })
    }

    fn resolver(&self, _: ResolverSettings) -> Resolver {
        Resolver::with(Arc::new(HostNames(Arc::clone(&self.link))))
    }
}

/// Resolves the names of simulated hosts.
#[derive(Debug)]
struct HostNames(Arc<dyn Link>);

impl NameService for HostNames {
    fn addresses<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Result<Vec<IpAddr>, SeedError>> {
        Box::pin(async {
            let ip = self.0.look_up(host).await.ok_or(SeedError::NoSuchName)?;
            Ok(vec![ip])
        })
    }

    fn targets<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Vec<Target>, SeedError>> {
        let why = "a simulated network has no SRV records: use the name of a host";
        Box::pin(async { Err(SeedError::Other(why.to_owned())) })
    }
}
