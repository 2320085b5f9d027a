//! Leader election: the jobs of the cluster, and the lease of a candidate.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The agent ends a candidacy that is not renewed within this time. A leader must therefore have stopped its work this long
/// after sending its last successful request.
pub(crate) const CANDIDACY_TTL: Duration = Duration::from_millis(2_500);

/// The election for one job.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Job {
    pub(crate) name: String,
    /// The name of the leader. Null if there is none.
    pub(crate) leader: Option<String>,
    /// The names of the candidates, in order of succession.
    pub(crate) candidates: Vec<String>,
    /// The number of candidates that a leader needs, including itself.
    pub(crate) majority: usize,
    /// A problem with `max_candidates`, as human-readable text.
    pub(crate) conflict: Option<String>,
}

impl From<chisme::Job> for Job {
    fn from(job: chisme::Job) -> Self {
        Self {
            name: job.name,
            leader: job.leader.map(|name| name.to_string()),
            candidates: job.candidates.iter().map(ToString::to_string).collect(),
            majority: job.majority,
            conflict: job.conflict.map(|conflict| conflict.to_string()),
        }
    }
}

/// A request to start or renew a candidacy.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct CandidacyRequest {
    /// The maximum number of simultaneous candidates, from 1 to 256. A leader needs a majority of this number.
    pub(crate) max_candidates: usize,
}

/// The role of a candidate. After `leading`, any other response ends the term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) enum Role {
    Waiting,
    Leading,
    /// Stop the work, and then end the candidacy.
    Deposed,
}
