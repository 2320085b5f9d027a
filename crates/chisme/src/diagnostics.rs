//! What operators look at: warnings, the state of the seeds, counters, and why peers are rejected.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

pub use chisme_proto::{Refusal, Rejection, VersionRange, Warning};

use crate::seed::{SeedError, SeedOutcome, SeedStatus};
use crate::{Cluster, Stopped};

/// A node's report for operators. Returned by [`Cluster::diagnostics`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Diagnostics {
    /// The lasting conditions that need attention, such as a blocked port or a flapping member.
    /// Empty if none is known.
    pub warnings: Vec<Warning>,
    /// One entry per seed or seed source.
    pub seeds: Vec<SeedReport>,
    /// The time since the last datagram from another node, if there was any.
    pub last_heard: Option<Duration>,
    /// Counters since the start, such as `datagrams_sent`. Their names may change in any release;
    /// for dashboards, use the `metrics` feature.
    pub counters: BTreeMap<String, u64>,
}

/// What a node has found through one seed or seed source.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SeedReport {
    /// The seed, or the name of the source.
    pub source: String,
    /// Why the last lookup failed, if it did.
    pub error: Option<SeedError>,
    /// What the node has found at each address, for people to read, such as `joined web-1@host`.
    pub findings: BTreeMap<SocketAddr, String>,
}

/// # Diagnostics
impl Cluster {
    /// Returns warnings, counters and the last result of each seed. Cancel safe.
    ///
    /// This does not wait until the node is ready. Before that, the seeds' findings show what holds
    /// up the join.
    ///
    /// # Errors
    /// [`Stopped`] if the node has stopped.
    pub async fn diagnostics(&self) -> Result<Diagnostics, Stopped> {
        let status = self.status().await?;
        Ok(Diagnostics {
            counters: status.counters(),
            warnings: status.warnings,
            seeds: status.seeds.into_iter().map(SeedReport::of).collect(),
            last_heard: self.last_heard(),
        })
    }
}

impl SeedReport {
    fn of(status: SeedStatus) -> Self {
        let error = match status.last {
            SeedOutcome::Failed(error) => Some(error),
            SeedOutcome::Found(_) | SeedOutcome::NotAsked => None,
        };
        let findings = status.findings.iter().map(|one| (one.addr, one.result.to_string()));
        Self { source: status.source, error, findings: findings.collect() }
    }
}
