//! The default identity and settings of each numbered node.

use std::net::SocketAddr;
use std::time::Duration;

use chisme_proto::{
    ClusterName, Config, Contact, Cookie, Endpoints, Identity, KeyRing, NodeName, Session,
    StretchedCookie, variants,
};

/// The wall-clock time at which each test starts, in Unix milliseconds.
pub(crate) const START: u64 = 1_767_225_600_000;

/// The settings that a test can change before a node starts.
pub(crate) struct Setup {
    /// The address of the node's socket, which may differ from its advertised endpoints.
    pub(crate) addr: SocketAddr,
    pub(crate) identity: Identity,
    pub(crate) config: Config,
}

impl Setup {
    pub(super) fn new(n: u8) -> Self {
        Self { addr: addr(n), identity: identity(n), config: Config::new(keys()) }
    }

    /// Makes the node listen on `addr` and advertise it.
    pub(crate) fn bind(&mut self, addr: SocketAddr) {
        self.addr = addr;
        self.identity.endpoints = Endpoints::one(addr);
    }
}

pub(crate) fn keys() -> KeyRing {
    let cookie = Cookie::new(&"5a".repeat(32)).expect("the cookie is valid");
    KeyRing::new(&StretchedCookie::stretch(&cookie), &ClusterName::default())
}

pub(crate) fn identity(n: u8) -> Identity {
    Identity { name: name(n), session: session(n), endpoints: Endpoints::one(addr(n)) }
}

pub(crate) fn name(n: u8) -> NodeName {
    NodeName::parse(&format!("n{n}@host")).expect("the name is valid")
}

pub(crate) fn session(n: u8) -> Session {
    variants::session(START, n.into())
}

pub(crate) fn addr(n: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, n], 4747))
}

pub(crate) fn contact(n: u8) -> Contact {
    Contact::from(addr(n))
}

pub(crate) const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

pub(crate) const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
