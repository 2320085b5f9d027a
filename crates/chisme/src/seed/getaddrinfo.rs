//! Asks the resolver of the operating system for addresses. It cannot look SRV records up.

use std::net::{IpAddr, ToSocketAddrs};

use super::lookup::Target;
use super::{ResolverSettings, SeedError};
use crate::system::thread::in_background;

#[derive(Debug)]
pub(super) struct Lookup;

impl Lookup {
    pub(super) const fn new(_: ResolverSettings) -> Self {
        Self
    }

    pub(super) async fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, SeedError> {
        let host = host.to_owned();
        let found = in_background(move || (host, 0).to_socket_addrs()).await;
        let found = found.map_err(|error| SeedError::Other(error.to_string()))?;
        let mut ips: Vec<IpAddr> = found.map(|addr| addr.ip()).collect();
        ips.sort_unstable();
        ips.dedup();
        if ips.is_empty() { Err(SeedError::NoData) } else { Ok(ips) }
    }

    pub(super) async fn targets(&self, _: &str) -> Result<Vec<Target>, SeedError> {
        Err(SeedError::Other("SRV records need the feature `dns` of the crate chisme".to_owned()))
    }
}
