//! Request and response types for leader election.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The election for one job.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Job {
    pub(crate) name: String,
    /// The name of the leader. Null if there is none.
    pub(crate) leader: Option<String>,
    /// The leader's term, which is its fencing token.
    pub(crate) term: Option<u64>,
    /// The names of the candidates, with the leader first.
    pub(crate) candidates: Vec<String>,
    /// The number of votes that a leader needs, including its own.
    pub(crate) majority: usize,
    /// The job's current lease time, in milliseconds.
    pub(crate) lease_ms: u64,
    /// A problem with `max_candidates` or `lease`, as human-readable text.
    pub(crate) conflict: Option<String>,
}

impl From<chisme::Job> for Job {
    fn from(job: chisme::Job) -> Self {
        Self {
            name: job.name,
            leader: job.leader.map(|name| name.to_string()),
            term: job.term.map(chisme::Term::get),
            candidates: job.candidates.iter().map(ToString::to_string).collect(),
            majority: job.majority,
            lease_ms: millis(job.lease),
            conflict: job.conflict.map(|conflict| conflict.to_string()),
        }
    }
}

/// Converts a duration to whole milliseconds, saturating on overflow.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A request to start or renew a candidacy.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct CandidacyRequest {
    /// The maximum number of simultaneous candidates, from 1 to 256. A leader needs more than half
    /// this many votes.
    pub(crate) max_candidates: usize,
    /// The lease time of the job, from 1s to 60s. Default: 2500ms.
    #[serde(
        default,
        with = "super::formats::duration::optional",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(value_type = Option<String>, nullable = false))]
    pub(crate) lease: Option<Duration>,
    /// The ID of a service on this agent. If its health checks have passed during a term and then
    /// fail, the term ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) service: Option<String>,
}

/// The role of a candidate. A leader's term is over as soon as a response has a role other than
/// `leading`, or a different term.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "role", rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) enum Role {
    Waiting,
    Leading {
        /// The fencing token.
        term: u64,
        /// How long the term lasts without a renewal, measured from when the client sent the
        /// request.
        time_left_ms: u64,
        /// The grace period for stopping the work after the term has ended.
        stop_time_ms: u64,
    },
    /// The term has ended. The program must stop its work and then resign from this term.
    Deposed {
        term: u64,
        /// Why the term has ended, as human-readable text.
        reason: String,
    },
}

/// The query parameters of `/v1/leaders/{name}`.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct Candidate {
    /// A random string that distinguishes this program from other candidates on the same agent.
    pub(crate) holder: Option<String>,
    /// For DELETE: resign only from this term, and stay a candidate.
    pub(crate) term: Option<u64>,
}
