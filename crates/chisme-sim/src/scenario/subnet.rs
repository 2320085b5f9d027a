//! Subnet definitions in scenario files.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::group::Group;
use crate::conditions::span;

/// A network that some of the nodes share.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subnet {
    /// The name by which faults and other subnets refer to it.
    pub name: String,
    /// The nodes attached to the subnet at startup. May be omitted if a fault attaches them later.
    pub nodes: Option<Group>,
    /// Whether its addresses are IPv6.
    #[serde(default)]
    pub ipv6: bool,
    /// Whether each node has its own copy of the subnet, with the same address in it.
    #[serde(default)]
    pub private: bool,
    /// Whether its nodes' default route goes through this subnet.
    #[serde(default)]
    pub default_route: bool,
    /// The nodes whose firewall drops incoming datagrams on the gossip port.
    pub firewall: Option<Group>,
    /// The NAT between each node and another subnet.
    pub nat: Option<NatTable>,
}

/// The NAT between a node and another subnet.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NatTable {
    /// The name of the other subnet.
    pub outside: String,
    /// Whether the gossip port is published on the outside subnet.
    #[serde(default)]
    pub publish: bool,
    /// How long the NAT remembers an idle flow.
    #[serde(default = "thirty_seconds", deserialize_with = "span")]
    pub forget_after: Duration,
}

const fn thirty_seconds() -> Duration {
    Duration::from_secs(30)
}

/// What a fault does to the nodes of a subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SubnetChange {
    /// The subnet silently drops all datagrams. The nodes keep their addresses.
    Break,
    /// A firewall drops incoming datagrams on the gossip port.
    Firewall,
    /// The nodes gain an interface in the subnet.
    Attach,
    /// The nodes lose their interface in the subnet.
    Detach,
}
