#![doc = include_str!("../README.md")]
//!
//! The nodes are production [`Node`](chisme_proto::Node)s that exchange real datagrams. Only time,
//! random numbers and the network are simulated. The crate uses no sockets and no real clock, and
//! starts threads only in a [`Sweep`].
//!
//! # Faults, state and assertions
//!
//! Failures to inject: [`kill`](SimCluster::kill), [`power_off`](SimCluster::power_off),
//! [`restart`](SimCluster::restart), [`leave`](SimCluster::leave), [`freeze`](SimCluster::freeze)
//! and [`thaw`](SimCluster::thaw); [`partition`](SimCluster::partition),
//! [`partition_oneway`](SimCluster::partition_oneway), [`isolate`](SimCluster::isolate),
//! [`hold`](SimCluster::hold), [`loss`](SimCluster::loss) and [`heal`](SimCluster::heal).
//! [`move_to`](SimCluster::move_to) gives a machine another address.
//! [`begin_fault`](SimCluster::begin_fault) and [`end_fault`](SimCluster::end_fault) support all
//! faults of scenario files: slow and small sockets, bad links, bridges, rolling restarts, wrong
//! clocks, wrong DNS answers and attackers.
//!
//! State to read: [`view_of`](SimCluster::view_of), [`events_of`](SimCluster::events_of),
//! [`member`](SimCluster::member), [`connectivity`](SimCluster::connectivity) and
//! [`counters`](SimCluster::counters).
//!
//! Assertions: [`assert_view`](SimCluster::assert_view),
//! [`expect_view_within`](SimCluster::expect_view_within),
//! [`expect_complete_within`](SimCluster::expect_complete_within),
//! [`assert_never_down`](SimCluster::assert_never_down),
//! [`assert_quiet`](SimCluster::assert_quiet).
//!
//! [`events_of`](SimCluster::events_of) returns the protocol's events. In production, a service
//! receives them as `chisme::Event`s:
//!
//! ```
//! use chisme_sim::{SimCluster, proto::Event, secs};
//!
//! let mut cluster = SimCluster::builder().nodes(4).rng_seed(7).formed();
//! let read = cluster.events_of("n1").len();
//! cluster.leave("n3");
//! cluster.run_for(secs(5));
//! let events = &cluster.events_of("n1")[read..];
//! assert!(matches!(events, [(_, Event::Left(member))] if member.name == "n3@sim"));
//! ```
//!
//! # Scenarios
//!
//! A [`Scenario`](scenario::Scenario) is a file that describes the faults of a cluster and the
//! expected results. [`run`] runs it with one seed and returns a verdict. A [`Sweep`] runs every
//! point of its parameter grid with many seeds in parallel. A [`Live`] run advances step by step
//! and records its history. [`shrink`] reduces a failing scenario, and [`swarm`] generates random
//! ones.
//!
//! ```
//! use chisme_sim::{Sweep, outcome::Verdict, scenario::Scenario, worst};
//!
//! let text = r#"
//!     why = "A host that dies is noticed."
//!     expected = "Each node declares it down once."
//!     source = "none"
//!     nodes = { count = 8 }
//!     expect = { downs = 7, detection = { p99 = "12s" } }
//!
//!     [[fault]]
//!     at = "2s"
//!     power_off = "node[3]"
//! "#;
//! let scenario = Scenario::parse("dead-host", text)?;
//! let results = Sweep::new(1..=4).run(&scenario, |_| ());
//! assert_eq!(worst(&results), Verdict::Passed);
//! assert_eq!(results[0].summary().detection.count, 4 * 7);
//! # Ok::<(), chisme_sim::scenario::ScenarioError>(())
//! ```

// Modules are listed from the bottom layer up. Each imports only lower layers, as enforced by
// `tests/architecture`.

// Layer 1: plain values.
mod conditions; // link, DNS and clock settings

// Layer 2: scenario descriptions and the simulated world. Neither depends on the other.
pub mod scenario; // the faults of a cluster and the expected results, as plain data
mod world; // machines, the network, clocks, DNS answers, and one queue of events

// Layer 3: fault injection and observation.
mod faults; // injects and reverts faults
mod observers; // checks invariants, collects metrics and records history

// Layer 4: the API for tests.
mod simulation; // a world with its faults and observers

// Layer 5: scenario runners.
mod lab; // runs, sweeps and shrinks scenarios

// Layer 6: results.
pub mod report; // summarizes run results

pub use chisme_proto as proto;
pub use chisme_proto::{DownCause, DownReason, Record, Service};
pub use faults::FaultId;
pub use lab::{
    Counts, HistoryPart, Judged, Live, Patience, Point, Progress, Results, Shrunk, Spread, Summary,
    Sweep, judge_targets, no_longer_missed, outcome, run, sentences, shrink, swarm, worst,
};
pub use simulation::{SimCluster, SimClusterBuilder, check, few_seeds, seeds};
pub use world::{Datagram, ProcessLog, Setup, SimNetwork, describe, describe_cause, dissect, keys};

use std::time::Duration;

/// Creates a duration from a number of seconds.
pub const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Creates a duration from a number of milliseconds.
pub const fn millis(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Creates a duration from a number of microseconds.
pub const fn micros(microseconds: u64) -> Duration {
    Duration::from_micros(microseconds)
}
