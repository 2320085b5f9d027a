//! The platform trait: a node's access to threads, clocks, randomness, the network and name
//! resolution.
//!
//! [`OperatingSystem`] is the real host, and the crate `chisme-test` has simulated hosts. Higher
//! layers work the same with either.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use chisme_proto::{Right, Subject};
use rand::TryRng;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::net::os_transport::OsTransport;
use crate::net::transport::Transport;
use crate::seed::{Isolated, Resolver, ResolverSettings, SeedSource};
use crate::system::BoxFuture;
use crate::system::alarm::Alarm;
use crate::system::thread::{NodeThread, in_background};

/// The result of [`Platform::bind`]. On failure, it includes the address that could not be bound.
pub type Bound = Result<Box<dyn Transport>, (SocketAddr, io::Error)>;

/// Returns what a candidacy may do at this moment.
pub type ReadRight = Box<dyn Fn() -> Option<Right> + Send>;

/// Returns the simulated host of the calling code, or `None` outside of a simulation.
#[cfg(feature = "test-util")]
pub type PlatformHook = fn() -> Option<Arc<dyn Platform>>;

#[cfg(feature = "test-util")]
static HOOK: std::sync::OnceLock<PlatformHook> = std::sync::OnceLock::new();

/// Lets `hook` replace the operating system. Only the first call has an effect.
#[cfg(feature = "test-util")]
pub fn set_platform_hook(hook: PlatformHook) {
    _ = HOOK.set(hook);
}

/// Returns the platform of the calling code.
pub(crate) fn current() -> Arc<dyn Platform> {
    #[cfg(feature = "test-util")]
    if let Some(platform) = HOOK.get().and_then(|hook| hook()) {
        return platform;
    }
    Arc::new(OperatingSystem)
}

/// The real or simulated host that a node runs on. Provides threads, clocks, randomness and
/// sockets.
pub trait Platform: Debug + Send + Sync {
    /// Spawns a node and drops `on_end` once the node's sockets are closed. Returns the node's
    /// thread, if it has a dedicated one.
    fn spawn(
        &self,
        node: BoxFuture<'static, ()>,
        on_end: Box<dyn Send>,
    ) -> io::Result<Option<NodeThread>>;

    /// Returns the caller's runtime, if it can stall while the node runs. The default is `None`,
    /// because a simulated node shares its thread with the application.
    fn application_runtime(&self) -> Option<Handle> {
        None
    }

    /// Runs blocking work without stalling other tasks.
    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()>;

    /// Returns the monotonic time that the runtime's timers use.
    fn now(&self) -> Instant;

    /// Returns the time since an arbitrary starting point. Unlike [`now`](Self::now), this clock
    /// keeps running while the host is suspended, so that leases still expire.
    fn uptime(&self) -> Duration;

    /// Returns the wall-clock time, which may jump.
    fn time_of_day(&self) -> SystemTime;

    /// Returns the name of the host.
    fn host_name(&self) -> String;

    /// Creates a timer. Must be called from the node's task.
    fn alarm(&self) -> Alarm;

    /// Returns random bytes for the node named `node`.
    fn random_bytes(&self, node: &str) -> io::Result<[u8; 32]>;

    /// Binds a socket to each of `addrs`, failing if any address cannot be bound. Must be called
    /// from the node's task.
    fn bind<'a>(&'a self, addrs: &'a [SocketAddr]) -> BoxFuture<'a, Bound>;

    /// Returns the resolver for the names of seeds.
    fn resolver(&self, settings: ResolverSettings) -> Resolver;

    /// Moves an application's seed source off the node's thread. The default returns the source
    /// unchanged, because simulated hosts have no threads.
    fn isolate(&self, source: Box<dyn SeedSource>) -> io::Result<Box<dyn SeedSource>> {
        Ok(source)
    }

    /// Installs the handlers for the signals that end a process, and waits for one of them.
    fn shutdown_signal(&self) -> BoxFuture<'static, ()>;

    /// Notes a timeout of a node. A simulated host lets some faults outlast it.
    fn note_timeout(&self, _timeout: Duration) {}

    /// Notes a candidacy. A simulated host aims faults at leaders and key owners.
    fn note_candidacy(&self, _subject: Subject, _right: ReadRight) {}
}

impl dyn Platform {
    /// Runs blocking work without stalling other tasks and returns its result.
    pub(crate) fn unblock<T, W>(&self, work: W) -> impl Future<Output = T> + Send + use<T, W>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        let done = self.run_blocking(Box::new(move || _ = sender.send(work())));
        async {
            done.await;
            result.await.expect("the work has run")
        }
    }

    /// Returns the wall-clock time in milliseconds since the Unix epoch.
    pub(crate) fn unix_millis(&self) -> u64 {
        let since = self.time_of_day().duration_since(SystemTime::UNIX_EPOCH);
        u64::try_from(since.unwrap_or(Duration::ZERO).as_millis()).unwrap_or(u64::MAX)
    }
}

/// The host on which this process runs.
#[derive(Debug)]
struct OperatingSystem;

impl Platform for OperatingSystem {
    fn spawn(
        &self,
        node: BoxFuture<'static, ()>,
        on_end: Box<dyn Send>,
    ) -> io::Result<Option<NodeThread>> {
        NodeThread::spawn(node, on_end).map(Some)
    }

    fn application_runtime(&self) -> Option<Handle> {
        Handle::try_current().ok()
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        Box::pin(in_background(work))
    }

    fn now(&self) -> Instant {
        Instant::now()
    }

    fn uptime(&self) -> Duration {
        crate::system::os::uptime()
    }

    fn time_of_day(&self) -> SystemTime {
        SystemTime::now()
    }

    fn host_name(&self) -> String {
        crate::system::os::host_name()
    }

    fn alarm(&self) -> Alarm {
        Alarm::new()
    }

    fn random_bytes(&self, _: &str) -> io::Result<[u8; 32]> {
        let mut bytes = [0; 32];
        let filled = rand::rngs::SysRng.try_fill_bytes(&mut bytes);
        filled.map_err(|error| io::Error::other(format!("no random numbers: {error}")))?;
        Ok(bytes)
    }

    fn bind<'a>(&'a self, addrs: &'a [SocketAddr]) -> BoxFuture<'a, Bound> {
        Box::pin(async { Ok(Box::new(OsTransport::bind(addrs)?) as Box<dyn Transport>) })
    }

    fn resolver(&self, settings: ResolverSettings) -> Resolver {
        Resolver::new(settings)
    }

    fn isolate(&self, source: Box<dyn SeedSource>) -> io::Result<Box<dyn SeedSource>> {
        Ok(Box::new(Isolated::spawn(source)?))
    }

    fn shutdown_signal(&self) -> BoxFuture<'static, ()> {
        Box::pin(crate::system::os::shutdown_signal())
    }
}
