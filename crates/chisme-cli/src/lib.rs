//! The `chisme` binary: a foreground agent, client commands that query it, and a demo.
//!
//! The cluster protocol is in the `chisme` library.

// The modules are listed by layer, lowest first. A module may only import from lower layers, as
// enforced by `tests/architecture`.

// Layer 1: modules that do not depend on the agent.
mod api; // the JSON types that the agent and its clients share
mod logging; // the log filter, and output that never blocks

// Layer 2: the operating system.
mod process; // signals, panics, the supervisor of `chisme run`, pid 1, systemd

// Layer 3: the sockets that clients connect to.
mod listener; // shares a socket fairly between client addresses
mod runtime_dir; // the directory with the control sockets

// Layer 4: configuration.
mod config; // flags, configuration file, settings, cookie, node name

// Layer 5: what this node offers.
mod services; // the desired state, its registry, and health checks

// Layer 6: agent state on top of a running node.
mod agent; // shared state, catalog, cookies, seeds, status, event log

// Layer 7: DNS answers from the agent's catalog.
mod dns; // the DNS server

// Layer 8: the two ends of the HTTP API.
mod client; // the connection to an agent, and the client commands
mod http; // server, router, handlers

// Layer 9: compatibility with another system, which no lower layer imports.
mod consul; // translates Consul's HTTP API and files to and from our own types

// Layer 10: the commands that assemble the parts.
mod demo; // `chisme demo`
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing; // an agent in this process, for the fuzz targets
mod lifecycle; // `chisme agent`: start-up, control socket, reload, shutdown

// Layer 11: the entry point.
mod dispatch; // runs the subcommand given on the command line

pub use self::dispatch::main;
