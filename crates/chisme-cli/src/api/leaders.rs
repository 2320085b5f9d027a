//! Request and response types for leader election.

use std::time::Duration;

use chisme::Quorum;
use chisme::internal::LeaseTime;
use serde::{Deserialize, Serialize};

/// The value of the `Upgrade` header that turns a connection into a candidacy.
pub(crate) const CANDIDACY_PROTOCOL: &str = "chisme-candidacy";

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
    /// The number of candidates that can vote: they respond, and have waited for one lease.
    pub(crate) voters: usize,
    /// The number of votes that a leader needs, including its own.
    pub(crate) majority: usize,
    /// The longest lease among the candidates, in milliseconds.
    pub(crate) lease_ms: u64,
    /// The election's current problems, as human-readable text.
    pub(crate) problems: Vec<String>,
}

impl From<chisme::Job> for Job {
    fn from(job: chisme::Job) -> Self {
        Self {
            name: job.name,
            leader: job.leader.map(|name| name.to_string()),
            term: job.term.map(chisme::Term::get),
            candidates: job.candidates.iter().map(ToString::to_string).collect(),
            voters: job.voters,
            majority: job.majority,
            lease_ms: millis(job.lease),
            problems: job.problems.iter().map(ToString::to_string).collect(),
        }
    }
}

/// Converts a duration to whole milliseconds, saturating on overflow.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A request to start a candidacy.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct CandidacyRequest {
    /// The maximum number of simultaneous candidates, from 2 to 256. A leader needs more than half
    /// this many votes. Give either this or `allow_split_brain`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) max_candidates: Option<usize>,
    /// Allows any number of candidates, even a single one. A leader then needs a majority of the
    /// candidates that are up, so each side of a network partition has its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) allow_split_brain: bool,
    /// The lease time of the job, from 1s to 60s. Default: 2500ms.
    #[serde(
        default,
        with = "super::formats::duration::optional",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(value_type = Option<String>, nullable = false))]
    pub(crate) lease: Option<Duration>,
    /// The ID of a service on this agent. A term ends if the service stops accepting requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) service: Option<String>,
    /// How long the service may take to accept requests in each term. Default: 5m.
    #[serde(
        default,
        with = "super::formats::duration::optional",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(value_type = Option<String>, nullable = false))]
    pub(crate) start_timeout: Option<Duration>,
}

impl CandidacyRequest {
    /// Returns the requested quorum.
    ///
    /// # Errors
    /// Fails unless the request chooses exactly one of the two modes.
    pub(crate) fn quorum(&self) -> Result<Quorum, &'static str> {
        let quorum = match (self.max_candidates, self.allow_split_brain) {
            (Some(bound), false) => Quorum::majority_of(bound),
            (None, true) => Quorum::allow_split_brain(),
            _ => return Err("a candidacy needs either max_candidates or allow_split_brain"),
        };
        Ok(quorum.lease(self.lease.unwrap_or(LeaseTime::DEFAULT.length())))
    }
}

/// A line that a candidate sends on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) enum Action {
    /// Tries to become the leader.
    Campaign,
    /// Extends a term.
    Renew { term: u64 },
    /// Extends a term whose program is shutting down, regardless of health checks.
    Stopping { term: u64 },
    /// Reports that the program has stopped, so that a successor can begin at once.
    Resign { term: u64 },
    /// Like `resign`, but also ends the candidacy. The agent answers by closing the connection.
    /// Wait for that, or the release may be lost.
    Withdraw,
}

/// A line that the agent sends: one when the connection opens, and one for each action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "role", rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) enum Role {
    /// This connection has no term. A term from an earlier connection lasts until its deadline.
    Waiting,
    /// The host is out of service or not ready, so the candidate does not stand for election.
    Witness { reason: String },
    Leading {
        /// The fencing token.
        term: u64,
        /// How long the term lasts without a renewal, measured from when the client sent the
        /// action.
        time_left_ms: u64,
        /// The grace period for stopping the work after the term has ended.
        stop_time_ms: u64,
    },
    /// An operator wants the job elsewhere. Stop the program gracefully while sending `stopping`,
    /// and then resign.
    HandingOver { term: u64, reason: String },
    /// The term has ended. Stop the program within `stop_time_ms`, and then resign.
    Deposed { term: u64, reason: String },
    /// The candidacy could not begin, or a line was invalid. The agent closes the connection.
    Refused { reason: String },
}
