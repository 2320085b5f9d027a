//! The platform trait: a node's access to threads, clocks, randomness, the network and name
//! resolution.
//!
//! [`OperatingSystem`] is the real host, and `testing` has the simulated hosts. Higher layers work
//! the same with either.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime};

use rand::TryRng;
use tokio::sync::oneshot;

use crate::net::os_transport::OsTransport;
use crate::net::transport::Transport;
use crate::seed::{Isolated, Resolver, ResolverSettings, SeedSource};
use crate::system::BoxFuture;
use crate::system::alarm::Alarm;
use crate::system::thread::{NodeThread, in_background};

/// The result of [`Platform::bind`]. An error names the address that failed.
pub(crate) type Bound = Result<Box<dyn Transport>, (SocketAddr, io::Error)>;

/// The host of a node.
pub(crate) trait Platform: Debug + Send + Sync {
    /// Runs a node, and drops `on_end` when its sockets are closed. Returns its thread, if it has one of its own.
    fn spawn(
        &self,
        node: BoxFuture<'static, ()>,
        on_end: Box<dyn Send>,
    ) -> io::Result<Option<NodeThread>>;

    /// Runs work that would hold up other tasks.
    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()>;

    /// Returns the monotonic time, which the timers of the node's runtime follow.
    fn now(&self) -> Instant;

    /// Returns the time since an arbitrary start. Unlike [`now`](Self::now), it includes the time
    /// in which the host was suspended, so that a lease expires meanwhile.
    fn uptime(&self) -> Duration;

    /// Returns the time of day. It may jump.
    fn time_of_day(&self) -> SystemTime;

    /// Returns a timer. Call it in the task of the node.
    fn alarm(&self) -> Alarm;

    /// Returns random bytes for the node with this name.
    fn random_bytes(&self, node: &str) -> io::Result<[u8; 32]>;

    /// Binds all of `addrs`, or none if one fails. Call it in the task of the node.
    fn bind<'a>(&'a self, addrs: &'a [SocketAddr]) -> BoxFuture<'a, Bound>;

    fn resolver(&self, settings: ResolverSettings) -> Resolver;

    /// Moves an application's seed source away from the node's thread. A simulated host has no
    /// threads, and leaves the source as it is.
    fn isolate(&self, source: Box<dyn SeedSource>) -> io::Result<Box<dyn SeedSource>> {
        Ok(source)
    }
}

impl dyn Platform {
    /// Runs work that would hold up other tasks, and returns its result.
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

    /// Returns the time of day in milliseconds since 1970.
    pub(crate) fn unix_millis(&self) -> u64 {
        let since = self.time_of_day().duration_since(SystemTime::UNIX_EPOCH);
        u64::try_from(since.unwrap_or(Duration::ZERO).as_millis()).unwrap_or(u64::MAX)
    }
}

/// The host on which this process runs.
#[derive(Debug)]
pub(crate) struct OperatingSystem;

impl Platform for OperatingSystem {
    fn spawn(
        &self,
        node: BoxFuture<'static, ()>,
        on_end: Box<dyn Send>,
    ) -> io::Result<Option<NodeThread>> {
        // Such a node would ignore the partitions of the test, which would pass and prove nothing.
        #[cfg(feature = "turmoil")]
        if turmoil::in_simulation() {
            let advice = "inside turmoil, add `.run_on(Host::turmoil(name, seed))` to the builder";
            return Err(io::Error::other(advice));
        }
        NodeThread::spawn(node, on_end).map(Some)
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
}
