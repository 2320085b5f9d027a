//! Seeds: the addresses and DNS names through which a node joins a cluster.
//!
//! A running node re-resolves its seeds periodically, and dials the resulting addresses. Seeds only
//! add contacts: a member is not removed when its address disappears from a seed.
//!
//! [`Builder::seed`](crate::Builder::seed) accepts these formats:
//!
//! - `10.0.0.7:4747`, `[fd00::7]:4747`: that address.
//! - `10.0.0.7`, `fd00::7`: that address, on the default port.
//! - `host`, `host:port`, `dns+host:port`: every A and AAAA record of the name.
//! - `_service._proto.domain`, `dnssrv+name`: every target and port of the SRV records.
//! - `_service._proto.domain:port`, `dnssrv+name:port`: every target, on that port instead.
//! - `node1@host`: the node of that name, on the default port or one of the 15 after it.
//! - `node1@host:port`, `node1@[fd00::7]:port`: the node of that name, on that port.

#[cfg(feature = "dns")]
mod dns;
mod hosts;
#[cfg(feature = "dns")]
mod hosts_file;
mod isolated;
pub(crate) mod lookup;
#[cfg(feature = "dns")]
mod name_servers;
pub(crate) mod ports;
mod queries;
#[cfg(feature = "dns")]
mod query_limit;
pub(crate) mod resolver;
pub(crate) mod source_set;
pub(crate) mod sources;
pub(crate) mod syntax;

use std::net::SocketAddr;

pub use chisme_proto::Contact;
pub(crate) use isolated::Isolated;
pub(crate) use lookup::ResolverSettings;
pub(crate) use resolver::Resolver;
pub(crate) use source_set::{SeedOutcome, SeedStatus, Seeds};
pub(crate) use sources::{FileSeeds, dns_sources, trimmed};
pub use sources::{SeedFuture, SeedSource};
pub(crate) use syntax::{ParseSeedError, Seed};

/// An error from a seed lookup. Contacts from earlier lookups stay in use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SeedError {
    /// The name does not exist (NXDOMAIN).
    #[error("no such name")]
    NoSuchName,
    /// The name exists but has no A or AAAA record.
    #[error("the name has no address")]
    NoData,
    /// The name of an SRV seed exists, but has no SRV record with a target.
    #[error("the name has no SRV record: to use its A and AAAA records, write dns+NAME")]
    NoSrvRecord,
    /// The SRV records were found, but their targets did not resolve.
    #[error("its SRV target {host} does not resolve: {cause}")]
    #[non_exhaustive]
    SrvTarget {
        /// The name of one such target.
        host: String,
        /// Why the lookup of that target failed.
        cause: Box<Self>,
    },
    /// The name server answered with an error (SERVFAIL, REFUSED, ...).
    #[error("the name server answered with an error: {0}")]
    ServerFailure(String),
    /// None of the seed's addresses is in an allowed network. Holds one of those addresses.
    #[error("{0} is outside of the networks that this node allows")]
    NotAllowed(SocketAddr),
    /// The lookup timed out.
    #[error("no answer in time")]
    Timeout,
    /// Only some entries of a list resolved. The node dials their addresses, and keeps the
    /// addresses from earlier lookups until the whole list resolves.
    #[error("{cause}")]
    Partial {
        /// The addresses of the entries that resolved.
        contacts: Vec<Contact>,
        /// Why an entry failed to resolve.
        cause: Box<Self>,
    },
    /// A program that lists the seeds has failed. The text of this error is only its `cause`.
    #[error("{cause}")]
    Command {
        /// How the program has failed, such as its exit status.
        cause: String,
        /// What the program has printed. The node logs it, but it may contain secrets, so do not
        /// show it to others.
        output: String,
    },
    /// Any other error, such as an unreadable file or a missing name server configuration.
    #[error("{0}")]
    Other(String),
}

impl SeedError {
    /// Returns whether a name server has said that there are no records.
    fn is_conclusive(&self) -> bool {
        match self {
            Self::NoSuchName | Self::NoData | Self::NoSrvRecord => true,
            Self::SrvTarget { cause, .. } => cause.is_conclusive(),
            _ => false,
        }
    }

    /// Ranks this error: the less conclusive it is, the higher the rank. NXDOMAIN ranks lowest
    /// because it proves that the name does not exist, whereas a server failure proves nothing.
    fn severity(&self) -> u8 {
        match self {
            Self::NoSuchName => 0,
            Self::NoData | Self::NoSrvRecord => 1,
            Self::SrvTarget { cause, .. } => cause.severity(),
            Self::Timeout => 2,
            Self::ServerFailure(_) => 3,
            Self::NotAllowed(_) | Self::Partial { .. } | Self::Command { .. } | Self::Other(_) => 4,
        }
    }
}
