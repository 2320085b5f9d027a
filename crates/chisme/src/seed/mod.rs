//! Seeds: where a node looks for first contacts. It repeats the look-up while it runs.
//!
//! The node dials the addresses that the seeds return. It never removes a member because a seed no
//! longer returns its address. This module does not depend on membership.

#[cfg(feature = "dns")]
mod dns;
mod hosts;
mod lookup;
#[cfg(feature = "dns")]
mod name_servers;
mod resolver;
mod sources;
mod syntax;
mod system;

use std::net::SocketAddr;

pub use chisme_proto::{Contact, SeedCadence};
pub use lookup::ResolverSettings;
pub(crate) use lookup::{NameService, Target};
pub use resolver::Resolver;
#[doc(hidden)]
pub use sources::Seeds;
pub use sources::{
    ChannelSeeds, DnsSeeds, FileSeeds, SeedFuture, SeedOutcome, SeedSource, SeedStatus, StaticSeeds,
};
pub(crate) use sources::{SeedAddresses, dns_sources};
pub use syntax::{ParseSeedError, Seed};

/// Why a look-up returned no contacts. The contacts of earlier look-ups stay in use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SeedError {
    /// The name does not exist (NXDOMAIN).
    #[error("no such name")]
    NoSuchName,
    /// The name exists but has no records of the requested types.
    #[error("the name has no address")]
    NoData,
    /// The name server answered with an error (SERVFAIL, REFUSED, ...).
    #[error("the name server answered with an error: {0}")]
    ServerFailure(String),
    /// None of its addresses is in an allowed network. This is one of them.
    #[error("{0} is outside of the networks that this node allows")]
    NotAllowed(SocketAddr),
    /// No answer came in time.
    #[error("no answer in time")]
    Timeout,
    /// Any other error, for example no configured name server or an unreadable file.
    #[error("{0}")]
    Other(String),
}

impl SeedError {
    /// Returns how little the error says about the name. After an error of the server, the record may still exist.
    const fn severity(&self) -> u8 {
        match self {
            Self::NoSuchName => 0,
            Self::NoData => 1,
            Self::Timeout => 2,
            Self::ServerFailure(_) => 3,
            Self::NotAllowed(_) | Self::Other(_) => 4,
        }
    }
}
