//! The status report of a node.

use std::collections::BTreeMap;
use std::time::SystemTime;

use chisme_proto::{KeyId, KeyRole, NodeStatus, Warning};

use crate::seed::SeedStatus;

/// The status of a node: counters, sizes and the last result of each seed source.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Status {
    /// The status of the state machine.
    pub node: NodeStatus,
    /// One entry per seed source.
    pub seeds: Vec<SeedStatus>,
    /// The accepted keys, starting with the key that this node seals with.
    pub keys: Vec<KeyUse>,
    /// The lasting conditions that need attention. Empty if none is known.
    pub warnings: Vec<Warning>,
    /// The number of datagrams dropped because they had waited in the socket during a pause.
    /// The node takes only leaves from them.
    pub stale: u64,
    /// The number of datagrams that the kernel did not accept.
    pub not_sent: u64,
    /// The number of socket errors while reading. After each, the node pauses reading for 10 ms.
    pub not_received: u64,
    /// The number of datagrams dropped by fault injection.
    pub blocked: u64,
}

impl Status {
    /// Returns the counters of the state machine and of the driver, by name.
    pub fn counters(&self) -> BTreeMap<String, u64> {
        let mut counters: BTreeMap<String, u64> = self.node.counters.iter().collect();
        counters.insert("not_sent".to_owned(), self.not_sent);
        counters.insert("not_received".to_owned(), self.not_received);
        counters.insert("stale".to_owned(), self.stale);
        counters.insert("blocked".to_owned(), self.blocked);
        counters
    }
}

/// A key that this node accepts. It is derived from a cookie and the cluster name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyUse {
    /// The key id.
    pub id: KeyId,
    /// What the holders of the key may do.
    pub role: KeyRole,
    /// Whether this node seals outgoing datagrams with the key.
    pub seals: bool,
    /// When the key last authenticated an incoming datagram.
    pub last_used: Option<SystemTime>,
}
