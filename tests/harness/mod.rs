//! Helpers for the tests: real processes, networks and name servers.
//!
//! They use only the command line and the event lines of `chisme`, as a user would, and none of its
//! crates.
//!
//! | file | owns |
//! |---|---|
//! | `spec` | the arguments and the environment of an agent |
//! | `agent` | one `chisme agent` process: its event lines, signals and exit status |
//! | `cluster` | several agents of one cluster |
//! | `pair` | two agents, of which one is changed and one observed |
//! | `net` | hosts in network namespaces on one bridge, with partitions and loss by nftables (Linux) |
//! | `loopback` | loopback ports that no other test uses |
//! | `dns` | a dnsmasq process with records that can change |
//! | `relay` | a UDP relay that records datagrams |
//! | `program` | any other process, and the lines that it prints |
//! | `files` | files that only their owner can read |
//! | `http` | requests to the API of an agent |
//! | `http_agent` | an agent that serves its API over TCP, and the Python example as its client |
//! | `packaging` | the files of packages, containers and dashboards |
//! | `terminal` | a command on a pseudo-terminal |
//! | `browser` | Chromium, and what a page in it shows |
//! | `run` | a command that ends: its output and exit status |
//! | `cli` | client commands of `chisme` |
//! | `pause` | a client command that stops before one of its requests |
//! | `wait` | conditions with a deadline |
//! | `turn` | the turn of a test that needs much CPU |
//! | `needs` | checks of the tools that a test needs |

pub(crate) mod agent;
// The tests of the playground use more of it.
#[allow(dead_code)]
pub(crate) mod browser;
pub(crate) mod cli;
pub(crate) mod cluster;
pub(crate) mod dns;
pub(crate) mod files;
pub(crate) mod http;
pub(crate) mod http_agent;
pub(crate) mod loopback;
pub(crate) mod needs;
pub(crate) mod net;
pub(crate) mod packaging;
pub(crate) mod pair;
pub(crate) mod pause;
pub(crate) mod program;
pub(crate) mod relay;
pub(crate) mod run;
pub(crate) mod spec;
pub(crate) mod terminal;
pub(crate) mod turn;
pub(crate) mod wait;

pub(crate) use agent::Agent;
pub(crate) use browser::Browser;
pub(crate) use cli::chisme;
pub(crate) use cluster::Cluster;
pub(crate) use dns::Dns;
pub(crate) use files::write_private;
pub(crate) use loopback::Loopback;
pub(crate) use net::{Host, Net};
pub(crate) use program::Program;
pub(crate) use relay::Relay;
pub(crate) use run::Run;
pub(crate) use spec::Spec;
pub(crate) use wait::{secs, until, whenever_until};
