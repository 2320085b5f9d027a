//! The subnets of a cluster, as a scenario file describes them.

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
    /// The nodes that have an interface there from the start. None if a fault attaches them.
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
    /// The nodes with a firewall that drops the datagrams to the port of the node.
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
    /// Whether the port of the node is published there.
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
    /// No datagram passes. The nodes keep their addresses and notice nothing.
    Break,
    /// A firewall drops the datagrams to the ports of the nodes.
    Firewall,
    /// The nodes get an interface there.
    Attach,
    /// The nodes lose their interface there.
    Detach,
}
