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

// Layer 5: agent state on top of a running node.
mod agent; // shared state, service registry, health checks, event log, reload

// Layer 6: DNS answers from the agent's catalog.
mod dns; // the DNS server

// Layer 7: the two ends of the HTTP API.
mod client; // the connection to an agent, and the client commands
mod http; // server, router, handlers, the Consul and Prometheus endpoints

// Layer 8: the commands that assemble the parts.
mod demo; // `chisme demo`
#[doc(hidden)]
pub mod fuzzing; // an agent in this process, for the fuzz targets
mod lifecycle; // `chisme agent`: start-up, control socket, shutdown

// Layer 9: the entry point.
mod dispatch; // runs the subcommand given on the command line

pub use self::dispatch::main;
