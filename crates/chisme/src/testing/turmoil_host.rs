//! Runs a node on a turmoil host. The node uses only UDP there.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::time::timeout;
use turmoil::net::{UdpSocket, lookup_host};

use super::host::{Host, Link};
use crate::net::transport::{Received, Transport};
use crate::system::BoxFuture;

/// The timeout for a datagram that a host sends to itself. Delivery normally takes one tick.
const LOOPBACK_TIMEOUT: Duration = Duration::from_secs(2);

impl Host {
    /// Returns the turmoil host on which this code runs.
    ///
    /// `name` is the name that you passed to `Sim::host` or `Sim::client`. For a reproducible run,
    /// pass the same `rng_seed` as to turmoil's builder.
    ///
    /// The node resolves seeds as turmoil host names, and is subject to turmoil's partitions, holds
    /// and crashes. It uses no TCP, so a crash looks like a dead host and takes about 4 s to
    /// detect. turmoil's default latency of up to 100 ms is supported. The node stops when its
    /// host's future returns.
    ///
    /// **Do not combine `fail_rate` with `partition_oneway`.** In turmoil 0.7.2, a random failure
    /// of a link repairs its one-way partition. [`Network`](super::Network) supports both at once.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use chisme::Cluster;
    /// use chisme::testing::{self, Host};
    ///
    /// async fn start(host: &str) -> turmoil::Result<Cluster> {
    ///     let builder =
    ///         Cluster::builder(&format!("web@{host}")).cookie(testing::cookie()).seed("a");
    ///     Ok(builder.run_on(Host::turmoil(host, 42)).start().await?)
    /// }
    ///
    /// let mut sim = turmoil::Builder::new()
    ///     .rng_seed(42)
    ///     .simulation_duration(Duration::from_secs(60))
    ///     .build();
    /// sim.host("a", || async {
    ///     start("a").await?.stopped().await;
    ///     Ok(())
    /// });
    /// sim.client("b", async {
    ///     let cluster = start("b").await?;
    ///     cluster.wait_for_members(2, Duration::from_secs(5)).await?;
    ///     turmoil::partition("a", "b");
    ///     tokio::time::sleep(Duration::from_secs(20)).await;
    ///     assert_eq!(cluster.members().len(), 1);
    ///     Ok(())
    /// });
    /// sim.run().unwrap();
    /// ```
    ///
    /// # Panics
    /// Panics outside of a turmoil host.
    #[cfg_attr(docsrs, doc(cfg(feature = "turmoil")))]
    pub fn turmoil(name: &str, rng_seed: u64) -> Self {
        let elapsed = turmoil::sim_elapsed().expect("call Host::turmoil inside a turmoil host");
        Self::new(TurmoilLink(turmoil::lookup(name)), rng_seed, elapsed)
    }
}

#[derive(Debug)]
struct TurmoilLink(IpAddr);

impl Link for TurmoilLink {
    fn ip(&self) -> IpAddr {
        self.0
    }

    fn bind(&self, port: u16) -> BoxFuture<'_, io::Result<Box<dyn Transport>>> {
        Box::pin(async move {
            let any: IpAddr = match self.0 {
                IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            };
            check_is_this_host(self.0, any).await?;
            let udp = UdpSocket::bind((any, port)).await?;
            let addr = SocketAddr::new(self.0, udp.local_addr()?.port());
            Ok(Box::new(TurmoilSocket { udp, addr }) as Box<dyn Transport>)
        })
    }

    fn look_up<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Option<IpAddr>> {
        Box::pin(async move {
            let addr = lookup_host((host, 0)).await.ok()?.next()?;
            Some(addr.ip())
        })
    }
}

/// Verifies that `ip` belongs to the current host by sending a datagram to that address. This is
/// necessary because turmoil does not expose the current host, and assigns an address to any name,
/// even a mistyped one.
async fn check_is_this_host(ip: IpAddr, any: IpAddr) -> io::Result<()> {
    let udp = UdpSocket::bind((any, 0)).await?;
    let is_sent = udp.try_send_to(&[0], (ip, udp.local_addr()?.port())).is_ok();
    if is_sent && timeout(LOOPBACK_TIMEOUT, udp.readable()).await.is_ok() {
        return Ok(());
    }
    let why = "the name passed to Host::turmoil does not match the current turmoil host";
    Err(io::Error::new(io::ErrorKind::AddrNotAvailable, why))
}

struct TurmoilSocket {
    udp: UdpSocket,
    addr: SocketAddr,
}

impl Transport for TurmoilSocket {
    fn local_addrs(&self) -> Vec<SocketAddr> {
        vec![self.addr]
    }

    fn readable(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async { _ = self.udp.readable().await })
    }

    fn try_receive(&mut self, buffer: &mut [u8]) -> io::Result<Received> {
        let (len, from) = self.udp.try_recv_from(buffer)?;
        Ok(Received::one(from, len))
    }

    fn send(&mut self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        self.udp.try_send_to(bytes, to).map(drop)
    }
}
