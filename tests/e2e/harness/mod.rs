//! Helpers for the tests: real processes, networks and name servers.
//!
//! The helpers treat `chisme` as a black box. They use its external interfaces, as a user would,
//! and none of its crates.

pub(crate) mod agent; // one `chisme agent` process: its event lines, signals and exit status
// The simulator's tests also include `browser.rs`, and only they use some of its methods.
#[allow(dead_code)]
pub(crate) mod browser; // headless Chromium
pub(crate) mod candidate; // speaks the agent's candidacy protocol by hand
pub(crate) mod cli; // `chisme` client commands
pub(crate) mod cluster; // several agents of one cluster
pub(crate) mod cpu_lock; // serializes CPU-heavy tests
pub(crate) mod dns; // a dnsmasq process with records that can change
pub(crate) mod files; // private files and directories, and the files that we ship
pub(crate) mod http; // an HTTP client for the agent's API, and agents that serve it over TCP
pub(crate) mod loopback; // loopback ports that no other test uses
// Shared with the library's tests, which use more of its methods.
#[allow(dead_code)]
#[path = "../../../crates/chisme/tests/dns/name_server.rs"]
pub(crate) mod name_server; // an in-process DNS server, which needs no other program
pub(crate) mod net; // bridged network namespaces, with partitions and packet loss (Linux)
pub(crate) mod pair; // two agents: one to modify and one to observe
pub(crate) mod pause; // pauses a client command before a chosen request
pub(crate) mod program; // any other process, and the lines that it prints
pub(crate) mod relay; // a UDP relay that records datagrams
pub(crate) mod run; // the output and exit status of a finished command
pub(crate) mod spec; // the arguments and the environment of an agent
pub(crate) mod system; // installed programs and resource limits
pub(crate) mod terminal; // a command on a pseudo-terminal
pub(crate) mod wait; // polling with a deadline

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
