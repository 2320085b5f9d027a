//! Response types for the agent's status and readiness, and for errors.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use chisme::internal::{KeyUse, SeedOutcome, SeedStatus};
use chisme::seed::SeedError;
use serde::{Deserialize, Serialize};

use super::events::EventKind;
use super::formats::rfc3339;
use super::health::Health;
use super::members::ContactRow;

/// The query parameters of `/ready`.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct ReadinessQuery {
    /// Also require that this agent has a candidate for the named job, and that it can vote.
    pub(crate) candidate: Option<String>,
}

/// The agent's readiness: the response of `/ready`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Readiness {
    /// Whether the agent is ready.
    pub(crate) ready: bool,
    /// Why the agent is or is not ready, as human-readable text.
    pub(crate) reason: String,
}

/// The status of the agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Status))]
pub(crate) struct StatusReport {
    /// The node name.
    pub(crate) name: String,
    /// The cluster name.
    pub(crate) cluster: String,
    /// The process ID.
    pub(crate) pid: u32,
    /// The session ID, in hexadecimal.
    pub(crate) session: String,
    /// The agent's version.
    pub(crate) version: String,
    /// The uptime in seconds.
    pub(crate) uptime_s: u64,
    /// The `--dns-ttl` setting, in seconds.
    pub(crate) dns_ttl_s: u64,
    /// The bound addresses.
    #[cfg_attr(test, schema(value_type = Vec<String>))]
    pub(crate) bound: Vec<SocketAddr>,
    /// The advertised addresses.
    #[cfg_attr(test, schema(value_type = Vec<String>))]
    pub(crate) advertised: Vec<SocketAddr>,
    /// Where the cookie comes from. Does not contain the cookie.
    pub(crate) cookie: String,
    /// The accepted keys, primary key first. Empty if the status was requested through the `--http`
    /// address.
    pub(crate) keys: Vec<KeyRow>,
    /// The agent's connectivity to the cluster.
    pub(crate) health: Health,
    /// Why the agent is not ready. Absent if it is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) not_ready: Option<String>,
    /// The reason, which may be empty, if the node is in maintenance. Absent otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) maintenance: Option<String>,
    /// The number of members that are up, including the agent.
    pub(crate) up: usize,
    /// The number of members that are down.
    pub(crate) down: usize,
    /// The number of members that have left.
    pub(crate) left: usize,
    /// Where the seed setting comes from.
    pub(crate) seeds_from: String,
    /// The status of each seed.
    pub(crate) seeds: Vec<SeedRow>,
    /// The number of dropped datagrams by reason. Reasons with a count of zero are omitted.
    pub(crate) rejections: BTreeMap<String, u64>,
    /// The current problems, as human-readable text. They begin with the failing checks of this
    /// node's services, whose output is included only on the Unix socket.
    pub(crate) problems: Vec<String>,
    /// How many of the problems describe failing checks.
    pub(crate) check_problems: usize,
    /// How many of the problems describe lossy or flapping members. They follow the failing checks.
    #[serde(default)]
    pub(crate) member_problems: usize,
    /// One sentence for each of this node's `port` checks that cannot detect a hang.
    pub(crate) blind_checks: Vec<String>,
    /// The notices for the operator, oldest first.
    pub(crate) notices: Vec<Notice>,
    /// All counters.
    pub(crate) counters: BTreeMap<String, u64>,
}

/// A key that the agent accepts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Key))]
pub(crate) struct KeyRow {
    /// The key ID: 8 hexadecimal digits.
    pub(crate) key: String,
    /// Where the key's cookie comes from. Does not contain the cookie.
    pub(crate) cookie: String,
    /// The key's role: `primary`, `next` (installed by a rotation), `configured` (only accepted) or
    /// `retired`. A request to change keys must be authenticated with a `primary` or `next` key.
    pub(crate) role: String,
    /// Whether this is the primary key, which the agent uses for sending.
    pub(crate) seals: bool,
    /// When the key last authenticated a received datagram: RFC 3339, UTC.
    #[cfg_attr(test, schema(required))]
    pub(crate) last_used: Option<String>,
}

/// The status of a seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Seed))]
pub(crate) struct SeedRow {
    /// The seed as configured.
    pub(crate) source: String,
    /// The DNS name that resolved, including its search domain. If no name resolved, this lists all
    /// the fully qualified names that were tried.
    pub(crate) full_names: Vec<String>,
    /// The result of the last lookup: `not_asked`, `found`, `no_such_name`, `no_data`,
    /// `bad_srv_target`, `server_failure`, `timeout`, `not_allowed`, `failed` or `unknown`.
    pub(crate) last: String,
    /// The result as human-readable text.
    pub(crate) detail: String,
    /// When the last lookup finished: RFC 3339, UTC.
    #[cfg_attr(test, schema(required))]
    pub(crate) at: Option<String>,
    /// The addresses in use, from the last successful lookup.
    #[cfg_attr(test, schema(value_type = Vec<String>))]
    pub(crate) contacts: Vec<SocketAddr>,
    /// What the agent has found at each of these addresses.
    pub(crate) findings: Vec<ContactRow>,
    /// When another node last responded at one of these addresses: RFC 3339, UTC.
    #[cfg_attr(test, schema(required))]
    pub(crate) answered: Option<String>,
}

/// A notice for the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Notice {
    /// When the event last occurred: RFC 3339, UTC.
    #[cfg_attr(test, schema(format = DateTime))]
    pub(crate) at: String,
    /// The event kind: `refused`, `name_conflict`, `unreached`, `high_latency`, `rejected`,
    /// `cut_off`, `reconnected`, `not_restored`, `request_refused` or `token_ignored`.
    #[cfg_attr(test, schema(value_type = String))]
    pub(crate) kind: EventKind,
    /// The human-readable text.
    pub(crate) text: String,
    /// The number of occurrences.
    pub(crate) count: u64,
}

impl StatusReport {
    /// Returns the findings for the addresses of all seeds.
    pub(crate) fn findings(&self) -> impl Iterator<Item = &ContactRow> {
        self.seeds.iter().flat_map(|seed| &seed.findings)
    }
}

impl KeyRow {
    /// Creates the row for `key`. `origin` describes where the key's cookie came from.
    pub(crate) fn of(key: &KeyUse, origin: &str) -> Self {
        let last_used = key.last_used.map(rfc3339);
        Self {
            key: key.id.to_string(),
            cookie: origin.to_owned(),
            role: key.role.to_string(),
            seals: key.seals,
            last_used,
        }
    }
}

impl SeedRow {
    pub(crate) fn of(status: &SeedStatus) -> Self {
        let (last, detail) = match &status.last {
            SeedOutcome::NotAsked => ("not_asked", "not resolved yet".to_owned()),
            SeedOutcome::Found(1) => ("found", "1 address".to_owned()),
            SeedOutcome::Found(n) => ("found", format!("{n} addresses")),
            SeedOutcome::Failed(error) => {
                (seed_error_word(error), format!("not resolved: {error}"))
            }
            other => ("unknown", format!("{other:?}")),
        };
        Self {
            source: status.source.clone(),
            full_names: status.full_names.clone(),
            last: last.to_owned(),
            detail,
            at: status.at.map(rfc3339),
            contacts: status.contacts.clone(),
            findings: status.findings.iter().map(ContactRow::of).collect(),
            answered: status.answered.map(rfc3339),
        }
    }
}

fn seed_error_word(error: &SeedError) -> &'static str {
    match error {
        SeedError::NoSuchName => "no_such_name",
        SeedError::NoData | SeedError::NoSrvRecord => "no_data",
        SeedError::SrvTarget { .. } => "bad_srv_target",
        SeedError::ServerFailure(_) => "server_failure",
        SeedError::Timeout => "timeout",
        SeedError::NotAllowed(_) => "not_allowed",
        _ => "failed",
    }
}

/// The hint shown when a peer may have a different cookie or cluster name.
pub(crate) const WRONG_KEY_HINT: &str = "different cookie or cluster name?";

/// The body of an error response.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Problem {
    /// A human-readable error message.
    pub(crate) error: String,
}
