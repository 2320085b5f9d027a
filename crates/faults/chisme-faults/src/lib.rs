//! Runs your async tokio service under random partitions, freezes, crashes and restarts, in virtual
//! time, and reports the simplest fault that breaks it. The same random seed gives the same run.
//!
//! Add this crate as a dev-dependency. It is experimental and has its own version, so its API may
//! change in any release.
//!
//! Describe the processes of your service in a [`Simulation`]. A [`Search`] then finds the faults
//! that break it, and [`replay`] runs faults of your choice. They affect all tasks of a process,
//! and its TCP, HTTP and gRPC calls. [`Search`] has an example, and the repository has a
//! tutorial in `crates/faults/guide`.
//!
//! Your service does not have to use chisme. If it does, its nodes run on the simulated network
//! without changes. To test only what nodes see, [`chisme_test`] is enough.
//!
//! # Reproducible runs
//!
//! The random seed determines the faults, the network and everything that chisme's nodes do. The
//! simulated wall clock starts at 2027-01-15 08:00 UTC.
//!
//! On Linux, `use chisme_libc as _;` extends that to the sockets, clocks and random numbers of
//! ordinary code. Without that crate, your own code must follow the
//! [rules of `chisme_test`](chisme_test#reproducible-runs).
//!
//! # Features
//!
//! - `http`: axum servers and hyper clients accept the sockets of [`net`].
//! - `tonic`: so do tonic servers and channels, and `chisme_tonic::channel` uses them by itself.
//! - `postgres`: `Simulation::postgres` adds a host with a real Postgres. Its clients need Linux.

#![cfg_attr(docsrs, feature(doc_cfg))]

// The modules are listed from the lowest layer to the highest. Each may import only from lower
// layers, as enforced by `tests/architecture`.

// Layer 1: values.
mod escape; // what a process may not do, or does outside of the simulation
mod fault; // what can go wrong, where and when

// Layer 2: why a run has failed.
mod error;

// Layer 3: the state that the processes of a run share.
mod world; // time, TCP, UDP, leases, recovery and the timeline

// Layer 4: the handle of a process.
mod process;

// Layer 5: what the user's code sees.
mod host; // where a process's nodes run
pub mod net; // TCP without chisme-libc
mod simulation; // describes the processes of a service

// Layer 6: what the user's code sees through libc.
mod kernel;

// Layer 7: one run, and the interface for chisme-libc.
#[doc(hidden)]
pub mod internal;
#[cfg(all(unix, feature = "postgres"))]
pub mod postgres; // the bridge to a real Postgres
mod run; // whole processes, each on its own runtime

// Layer 8: many runs.
mod search; // draws faults, shrinks them, and reports

pub use chisme_test::cookie;
pub use error::{Error, Result};
pub use fault::{Fault, FaultKind};
pub use process::Process;
pub use search::report::Failure;
pub use search::{Search, replay};
pub use simulation::Simulation;
