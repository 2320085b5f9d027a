//! Resolves addresses with the names of the simulation.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use self::sealed::ToText;
use crate::process::Process;
use crate::world::timeline::Source;

/// An address, or a host name with a port, such as `"db:5432"` or `("db", 5432)`.
///
/// As in tokio, this trait is sealed: other crates cannot implement it.
pub trait ToSocketAddrs: ToText {}

impl<T: ToText + ?Sized> ToSocketAddrs for T {}

mod sealed {
    pub trait ToText {
        /// Returns the text `HOST:PORT`.
        fn to_text(&self) -> String;
    }
}

/// Resolves the name of a simulated host or service. Faults do not affect the lookup.
///
/// # Errors
/// `InvalidInput` without a port, and `NotFound` if the simulation has no such name.
///
/// # Panics
/// Panics outside of a simulated process.
pub async fn lookup_host(addr: impl ToSocketAddrs) -> io::Result<impl Iterator<Item = SocketAddr>> {
    Ok(resolve(&addr.to_text())?.into_iter())
}

/// Returns at least one address.
pub(super) fn resolve(text: &str) -> io::Result<Vec<SocketAddr>> {
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    let Ok(port) = port.parse() else {
        let why = format!("invalid address {text:?}: expected HOST:PORT");
        return Err(io::Error::new(ErrorKind::InvalidInput, why));
    };
    let ips = self::host(&current(), host.trim_matches(['[', ']']))?;
    Ok(ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

/// Returns at least one address for a name, or for an address as text.
pub(crate) fn host(process: &Process, host: &str) -> io::Result<Vec<IpAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![ip]);
    }
    let ips = process.world.network.lock().hosts.resolve(host).unwrap_or_default();
    if ips.is_empty() {
        let why = format!("unknown host {host:?}: add it with Simulation::dns_name");
        // The errors of hyper and tonic do not show their cause.
        process.world.log(process.id, Source::User, &why);
        return Err(io::Error::new(ErrorKind::NotFound, why));
    }
    Ok(ips)
}

/// Moves a random address to the front, so that clients spread over the instances.
pub(crate) fn rotate<T>(process: &Process, addrs: &mut [T]) {
    if addrs.len() > 1 {
        addrs.rotate_left(process.random(0..addrs.len() as u64) as usize);
    }
}

pub(super) fn current() -> Process {
    Process::current().expect("chisme_faults::net works only in a process of a Simulation")
}

impl<T: ToText + ?Sized> ToText for &T {
    fn to_text(&self) -> String {
        (**self).to_text()
    }
}

macro_rules! impl_for_addresses {
    ($($address:ty),*) => {$(
        impl ToText for $address {
            fn to_text(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

macro_rules! impl_for_hosts_with_port {
    ($($host:ty),*) => {$(
        impl ToText for ($host, u16) {
            fn to_text(&self) -> String {
                format!("{}:{}", self.0, self.1)
            }
        }
    )*};
}

impl_for_addresses!(str, String, SocketAddr);
impl_for_hosts_with_port!(&str, String, IpAddr, Ipv4Addr, Ipv6Addr);
