//! The messages of the HTTP API and the output of `--json`. The field names are stable.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chisme::proto::{ContactReport, ContactResult};
use chisme::seed::{SeedError, SeedOutcome, SeedStatus};
use chisme::{Health, KeyUse, MemberKeys, Service, ServiceStatus};
use serde::{Deserialize, Serialize};

use crate::agent::checks::probe::CheckPlan;
use crate::config::cookie::sources::CookieText;

/// A service to register: the body of `PUT /v1/services/{name}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Offer {
    /// Its port.
    pub(crate) port: u16,
    /// Its version. Free text.
    #[serde(default)]
    pub(crate) version: String,
    /// `starting`, `running`, `draining` or `paused`.
    #[serde(default = "running", with = "as_text")]
    pub(crate) status: ServiceStatus,
    /// Its weight in weighted selection.
    #[serde(default = "one")]
    pub(crate) weight: u16,
    /// Free text by key.
    #[serde(default)]
    pub(crate) metadata: BTreeMap<String, String>,
    /// The agent deregisters the service if this time passes without another such request.
    #[serde(
        default,
        with = "crate::api::duration::optional",
        skip_serializing_if = "Option::is_none"
    )]
    pub(crate) ttl: Option<Duration>,
    /// How the agent finds out whether the service works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) check: Option<CheckPlan>,
}

pub(crate) const fn running() -> ServiceStatus {
    ServiceStatus::Running
}

pub(crate) const fn one() -> u16 {
    1
}

impl Offer {
    /// Returns the offer of a service that has neither a lease nor a check.
    pub(crate) fn of(service: &Service) -> Self {
        Self {
            port: service.port,
            version: service.version.clone(),
            status: service.status,
            weight: service.weight,
            metadata: service.metadata.clone(),
            ttl: None,
            check: None,
        }
    }

    /// Returns the service that it describes.
    pub(crate) fn service(&self, name: &str) -> Service {
        let mut service = Service::new(name, self.port)
            .version(&self.version)
            .status(self.status)
            .weight(self.weight);
        service.metadata.clone_from(&self.metadata);
        service
    }
}

/// The query of changes of `/v1/services/{name}`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Owner {
    /// Tells apart programs that keep the same service registered.
    pub(crate) owner: Option<String>,
}

/// The body of `PATCH /v1/services/{name}`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StatusChange {
    /// The new status.
    #[serde(with = "as_text")]
    pub(crate) status: ServiceStatus,
    /// Whether the service has its former status again when the agent has restarted.
    #[serde(default)]
    pub(crate) until_restart: bool,
}

/// The body of `PATCH /v1/tags`: new values, or `null` for tags to remove.
pub(crate) type TagChanges = BTreeMap<String, Option<String>>;

/// Whether the agent is ready: the answer of `/ready`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Readiness {
    /// Whether it is ready.
    pub(crate) ready: bool,
    /// The reason, as text for the user.
    pub(crate) reason: String,
}

/// An event: a line of `agent --events json` and `chisme events --json`, and the data of a server-sent event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventLine {
    /// The Unix time in nanoseconds.
    pub(crate) t: u64,
    /// The name of the agent's node.
    pub(crate) node: String,
    /// What has happened.
    pub(crate) event: EventKind,
    /// The member that it is about. None if it is about something else.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) peer: Option<String>,
    /// The number of members that are up after the event, including the agent.
    pub(crate) n: usize,
    /// The addresses of the member, or an explanation for the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) detail: Option<String>,
}

/// What an [`EventLine`] reports. The names in JSON are in snake case.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EventKind {
    // Members
    /// The node of the agent is ready.
    Ready,
    Up,
    Suspect,
    Busy,
    Recovered,
    Down,
    Left,
    /// The addresses, tags or services of a member have changed.
    Updated,

    // The node of the agent
    /// The present view. A client starts with it if it knows no earlier event.
    Snapshot,
    CutOff,
    Reconnected,
    NameConflict,
    Refused,
    Unreached,
    Rejected,
    /// Events were lost, because the agent was too slow.
    Lagged,
    Stopped,

    /// An agent of a later version may have others.
    #[serde(untagged)]
    Other(String),
}

impl std::fmt::Display for EventKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The same name as in JSON.
        self.serialize(f)
    }
}

/// A message, or the news that some are missing: a line of `chisme subscribe --json`, and the data of a server-sent event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MessageLine {
    pub(crate) event: MessageEvent,
    /// The member that has sent the message, or whose messages are missing. None if it may be any member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) from: Option<String>,
    /// None if messages are missing. They may be of any topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) topic: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) data: Option<String>,
}

/// What a [`MessageLine`] reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MessageEvent {
    Message,
    Missed,
}

impl MessageEvent {
    /// Returns the same name as in JSON.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Message => "message",
            Self::Missed => "missed",
        }
    }
}

/// A message to publish: the body of `POST /v1/messages/{topic}`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PublishRequest {
    pub(crate) data: String,
    /// Whether later subscribers and newcomers get it first.
    #[serde(default)]
    pub(crate) latest: bool,
}

/// The query of `GET /v1/events`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct EventsStart {
    /// Start with up to so many past events, and not with the present view.
    pub(crate) past: Option<usize>,
}

/// A peer to connect to.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConnectRequest {
    /// The peer, in the format of a seed.
    pub(crate) peer: String,
}

/// The result of a connect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConnectAnswer {
    /// Whether a peer was joined or already was a member.
    pub(crate) connected: bool,
    /// The result for each address.
    pub(crate) contacts: Vec<ContactRow>,
    /// Why there was no address to try.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
}

/// The result for one address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContactRow {
    /// The address.
    pub(crate) addr: SocketAddr,
    /// `joined`, `already_known`, `ourselves`, `somebody_else`, `refused` or `no_answer`.
    pub(crate) result: String,
    /// The result as text for the user.
    pub(crate) detail: String,
}

/// A member to ping.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PingRequest {
    /// `name@host`.
    pub(crate) name: String,
}

/// A member that is down and will not return.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ForgetRequest {
    /// `name@host`.
    pub(crate) name: String,
}

/// The round-trip time, or the reason why there is none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PingAnswer {
    /// The round-trip time in nanoseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rtt_ns: Option<u64>,
    /// Why the ping failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
}

/// Addresses to block. Replaces the previous list.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BlockRequest {
    /// The addresses. An empty list ends the block.
    pub(crate) addrs: Vec<SocketAddr>,
}

/// The request to accept the key of another cookie, for all members.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewKey {
    /// The cookie. Without it, the agent makes a random one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cookie: Option<CookieText>,
}

/// How members use a key from now on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "lowercase")]
pub(crate) enum KeyStep {
    /// They accept it.
    Accept,
    /// They seal with it.
    Seal,
    /// They seal with it, and reject all others.
    Only,
}

/// The key of a new cookie, and the keys that the members have now.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AddedKey {
    /// The id of the key.
    pub(crate) key: String,
    /// All members, the agent included.
    pub(crate) members: Vec<MemberKeysRow>,
}

/// The keys of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberKeysRow {
    /// Its name.
    pub(crate) name: String,
    /// The ids of the keys that open its datagrams, the one that seals first. None if it has not answered.
    pub(crate) keys: Option<Vec<String>>,
    /// Whether its next start finds the cookie with which it seals.
    pub(crate) saved: bool,
}

impl From<MemberKeys> for MemberKeysRow {
    fn from(member: MemberKeys) -> Self {
        let name = member.name.to_string();
        let Some(report) = member.report else { return Self { name, keys: None, saved: false } };
        let keys = report.keys.iter().map(ToString::to_string).collect();
        Self { name, keys: Some(keys), saved: report.saved }
    }
}

/// The status of the agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StatusReport {
    /// Its name.
    pub(crate) name: String,
    /// The name of its cluster.
    pub(crate) cluster: String,
    /// Its process id.
    pub(crate) pid: u32,
    /// Its session.
    pub(crate) session: String,
    /// Its version.
    pub(crate) version: String,
    /// Seconds since its start.
    pub(crate) uptime_s: u64,
    /// The addresses that it is bound to.
    pub(crate) bound: Vec<SocketAddr>,
    /// The addresses that it advertises.
    pub(crate) advertised: Vec<SocketAddr>,
    /// The origin of its cookie, never the cookie itself.
    pub(crate) cookie: String,
    /// Its `--encrypt` setting: `false`, `true` or `required`.
    pub(crate) encrypt: String,
    /// The keys that open datagrams, the one that seals first.
    pub(crate) keys: Vec<KeyRow>,
    /// How well the agent is connected.
    pub(crate) health: Health,
    /// The number of members that are up, including the agent.
    pub(crate) up: usize,
    /// The number of members that are down.
    pub(crate) down: usize,
    /// The number of members that have left.
    pub(crate) left: usize,
    /// The origin of the seed setting.
    pub(crate) seeds_from: String,
    /// The status of each seed.
    pub(crate) seeds: Vec<SeedRow>,
    /// The number of seed addresses that belong to other nodes, if the agent has no members and no
    /// seed answers. Otherwise 0.
    pub(crate) unanswered: usize,
    /// The number of dropped datagrams by reason, without reasons that have none.
    pub(crate) rejections: BTreeMap<String, u64>,
    /// The present problems, as text for the operator.
    #[serde(default)]
    pub(crate) problems: Vec<String>,
    /// The notices for the operator, oldest first.
    pub(crate) notices: Vec<Notice>,
    /// All counters.
    pub(crate) counters: BTreeMap<String, u64>,
}

/// A key that opens datagrams.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyRow {
    /// Its id: 8 hexadecimal digits.
    pub(crate) key: String,
    /// The origin of its cookie, never the cookie itself.
    pub(crate) cookie: String,
    /// Whether the agent seals with it.
    pub(crate) seals: bool,
    /// Whether the agent also encrypts the datagrams that it seals with it.
    pub(crate) encrypts: bool,
    /// When it last opened a datagram: RFC 3339, UTC.
    pub(crate) last_used: Option<String>,
}

/// The status of a seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SeedRow {
    /// The seed as the user wrote it.
    pub(crate) source: String,
    /// `not_asked`, `found`, `no_such_name`, `no_data`, `server_failure`, `timeout`, `failed` or
    /// `unknown`.
    pub(crate) last: String,
    /// The result as text for the user.
    pub(crate) detail: String,
    /// When the last look-up ended: RFC 3339, UTC.
    pub(crate) at: Option<String>,
    /// The addresses in use, from the last successful look-up.
    pub(crate) contacts: Vec<SocketAddr>,
    /// When another node last answered at one of these addresses: RFC 3339, UTC.
    pub(crate) answered: Option<String>,
}

/// A notice for the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notice {
    /// When it last happened: RFC 3339, UTC.
    pub(crate) at: String,
    /// Its event: `refused`, `name_conflict`, `unreached`, `rejected`, `cut_off` or `reconnected`.
    pub(crate) kind: EventKind,
    /// The text for the operator.
    pub(crate) text: String,
    /// How often it happened.
    pub(crate) count: u64,
}

/// The answer to a request that failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Problem {
    /// The reason, as text for the user.
    pub(crate) error: String,
}

/// Writes a value as its text, and reads it from there.
pub(crate) mod as_text {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<T: Display, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub(crate) fn deserialize<'de, T: FromStr<Err: Display>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

/// Formats `time` as RFC 3339 in UTC, with milliseconds.
pub(crate) fn rfc3339(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time).to_string()
}

/// Returns the Unix time in nanoseconds. Times before 1970 give 0.
pub(crate) fn unix_nanos(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

impl ContactRow {
    /// Returns the row for `report`.
    pub(crate) fn of(report: &ContactReport) -> Self {
        let result = match &report.result {
            ContactResult::Joined(_) => "joined",
            ContactResult::AlreadyKnown(_) => "already_known",
            ContactResult::Ourselves => "ourselves",
            ContactResult::SomebodyElse(_) => "somebody_else",
            ContactResult::Refused(_) => "refused",
            ContactResult::NoAnswer => "no_answer",
            ContactResult::NotAllowed => "not_allowed",
            _ => "unknown",
        };
        let detail = report.result.to_string();
        Self { addr: report.addr, result: result.to_owned(), detail }
    }
}

impl KeyRow {
    /// Returns the row for `key`. `origin` is the origin of its cookie.
    pub(crate) fn of(key: &KeyUse, origin: &str) -> Self {
        let last_used = key.last_used.map(rfc3339);
        Self {
            key: key.id.to_string(),
            cookie: origin.to_owned(),
            seals: key.seals,
            encrypts: key.encrypts,
            last_used,
        }
    }
}

impl SeedRow {
    /// Returns the row for `status`.
    pub(crate) fn of(status: &SeedStatus) -> Self {
        let (last, detail) = match &status.last {
            SeedOutcome::NotAsked => ("not_asked", "not asked yet".to_owned()),
            SeedOutcome::Found(1) => ("found", "1 address".to_owned()),
            SeedOutcome::Found(n) => ("found", format!("{n} addresses")),
            SeedOutcome::Failed(error) => (seed_error_word(error), error.to_string()),
            other => ("unknown", format!("{other:?}")),
        };
        Self {
            source: status.source.clone(),
            last: last.to_owned(),
            detail,
            at: status.at.map(rfc3339),
            contacts: status.contacts.clone(),
            answered: status.answered.map(rfc3339),
        }
    }
}

const fn seed_error_word(error: &SeedError) -> &'static str {
    match error {
        SeedError::NoSuchName => "no_such_name",
        SeedError::NoData => "no_data",
        SeedError::ServerFailure(_) => "server_failure",
        SeedError::Timeout => "timeout",
        SeedError::NotAllowed(_) => "not_allowed",
        _ => "failed",
    }
}
