//! Helpers for the tests: real processes, networks and name servers.
//!
//! The helpers treat `chisme` as a black box. They use its external interfaces, as a user would,
//! and none of its crates.
//!
//! | module | provides |
//! |---|---|
//! | `spec` | the arguments and the environment of an agent |
//! | `agent` | one `chisme agent` process: its event lines, signals and exit status |
//! | `cluster` | several agents of one cluster |
//! | `pair` | two agents: one to modify and one to observe |
//! | `net` | bridged network namespaces, with partitions and packet loss (Linux) |
//! | `loopback` | loopback ports that no other test uses |
//! | `dns` | a dnsmasq process with records that can change |
//! | `name_server` | an in-process DNS server, which needs no other program |
//! | `relay` | a UDP relay that records datagrams |
//! | `program` | any other process, and the lines that it prints |
//! | `files` | private files and directories, and the package, container and dashboard files |
//! | `http` | an HTTP client for the agent's API, and agents that serve the API over TCP |
//! | `terminal` | a command on a pseudo-terminal |
//! | `browser` | headless Chromium |
//! | `run` | the output and exit status of a finished command |
//! | `cli` | `chisme` client commands |
//! | `pause` | pausing a client command before a chosen request |
//! | `wait` | polling with a deadline |
//! | `cpu_lock` | a lock that serializes CPU-heavy tests |
//! | `system` | installed programs and resource limits |

pub(crate) mod agent;
// The simulator's tests also include `browser.rs`, and only they use some of its methods.
#[allow(dead_code)]
pub(crate) mod browser;
pub(crate) mod candidate;
pub(crate) mod cli;
pub(crate) mod cluster;
pub(crate) mod cpu_lock;
pub(crate) mod dns;
pub(crate) mod files;
pub(crate) mod http;
pub(crate) mod loopback;
// Shared with the library's tests, which use more of its methods.
#[allow(dead_code)]
#[path = "../../../crates/chisme/tests/dns/name_server.rs"]
pub(crate) mod name_server;
pub(crate) mod net;
pub(crate) mod pair;
pub(crate) mod pause;
pub(crate) mod program;
pub(crate) mod relay;
pub(crate) mod run;
pub(crate) mod spec;
pub(crate) mod system;
pub(crate) mod terminal;
pub(crate) mod wait;

pub(crate) use agent::Agent;
pub(crate) use browser::Browser;
pub(crate) use cli::chisme;
pub(crate) use cluster::Cluster;
pub(crate) use dns::Dns;
pub(crate) use files::{temp_dir, write_private};
pub(crate) use loopback::Loopback;
pub(crate) use net::{Host, Net};
pub(crate) use program::Program;
pub(crate) use relay::Relay;
pub(crate) use run::Run;
pub(crate) use spec::Spec;
pub(crate) use wait::{holds_for, secs, until};
