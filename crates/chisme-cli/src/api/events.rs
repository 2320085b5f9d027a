//! Agent events, as streamed by the API and printed by `--json`.

use crate::api::formats::describe_loss;
use crate::api::json::DownCause;
use chisme::Change;
use chisme::internal::{Participant, Record, Subject};
use serde::{Deserialize, Serialize};

/// The maximum number of changes that an event lists.
const MAX_CHANGES: usize = 16;

/// An event, as printed by `agent --events json` and `chisme events --json`. Server-sent events use
/// the same format for their data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Event))]
pub(crate) struct EventLine {
    /// The Unix time in nanoseconds.
    pub(crate) t: u64,
    /// The name of the agent's node.
    pub(crate) node: String,
    /// The event type. One of `snapshot`, `ready`, `up`, `suspect`, `busy`, `recovered`, `down`,
    /// `left`, `updated`, `unreachable`, `reachable`, `lossy`, `loss_ended`, `cut_off`,
    /// `reconnected`, `name_conflict`, `refused`, `unreached`, `high_latency`, `rejected`, `lagged`
    /// or `stopped`. Future versions may add more.
    #[cfg_attr(test, schema(value_type = String))]
    pub(crate) event: EventKind,
    /// The member that the event concerns, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) peer: Option<String>,
    /// The number of members that are up after the event, including the agent.
    pub(crate) n: usize,
    /// The addresses of the member, or an explanation for the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) detail: Option<String>,
    /// Why the member is down. Present only in `down` events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) down_cause: Option<DownCause>,
    /// The share of the agent's pings that the member does not answer. Present only in `lossy`
    /// events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(crate) loss_percent: Option<u8>,
    /// What has changed. Present only in `updated` events. If there are more than 16 changes, the
    /// rest are replaced by a single entry of kind `more`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) changes: Vec<ChangeRow>,
}

impl EventLine {
    /// Returns why the member is down or lossy, for people to read.
    pub(crate) fn reason(&self) -> Option<String> {
        match &self.down_cause {
            Some(cause) => Some(cause.text.clone()),
            None => self.loss_percent.map(describe_loss),
        }
    }
}

/// A change to a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Change))]
pub(crate) struct ChangeRow {
    /// `tag`, `service`, `maintenance`, `addresses`, `leader`, `candidate`, `other` or `more`. The
    /// list may grow.
    pub(crate) kind: String,
    /// The key of the tag, the ID of the service, or the name of the job.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) name: String,
    /// A human-readable description, such as `service web: running -> draining`.
    pub(crate) text: String,
}

impl ChangeRow {
    /// Describes `changes`, which lead from the record `before` to the record `after`.
    pub(crate) fn list(changes: &[Change], before: &Record, after: &Record) -> Vec<Self> {
        let mut rows = Vec::new();
        let mut elections = Self::elections(before, after);
        for change in changes {
            match change {
                Change::Tag { key, .. } => rows.push(Self::new("tag", key, change)),
                Change::Service { id, .. } => rows.push(Self::new("service", id, change)),
                Change::Maintenance { .. } => rows.push(Self::new("maintenance", "", change)),
                Change::Addresses => rows.push(Self::new("addresses", "", change)),
                Change::Candidacies if !elections.is_empty() => rows.append(&mut elections),
                _ => rows.push(Self::new("other", "", change)),
            }
        }
        if rows.len() > MAX_CHANGES {
            let more = rows.split_off(MAX_CHANGES).len();
            rows.push(Self::new("more", "", format_args!("{more} more")));
        }
        rows
    }

    fn elections(before: &Record, after: &Record) -> Vec<Self> {
        let (before, after) = (before.candidacies(), after.candidacies());
        let ended = before.keys().filter(|subject| !after.contains_key(subject));
        let mut rows = Vec::new();
        for subject in after.keys().chain(ended) {
            if let Subject::Job(job) = subject
                && let Some((kind, role)) = new_role(before.get(subject), after.get(subject))
            {
                rows.push(Self::new(kind, job, format_args!("{role} {subject}")));
            }
        }
        rows
    }

    fn new(kind: &str, name: &str, text: impl std::fmt::Display) -> Self {
        Self { kind: kind.to_owned(), name: name.to_owned(), text: text.to_string() }
    }
}

/// Returns the kind and the wording of a change to a member's part in an election.
fn new_role(
    before: Option<&Participant>,
    after: Option<&Participant>,
) -> Option<(&'static str, &'static str)> {
    let Some(after) = after else { return Some(("candidate", "is no longer a candidate for")) };
    if after.term != before.and_then(|before| before.term) {
        return Some(match after.term {
            Some(_) => ("leader", "is the leader of"),
            None => ("candidate", "is no longer the leader of"),
        });
    }
    let Some(before) = before else { return Some(("candidate", "is a candidate for")) };
    (after.is_voting && !before.is_voting).then_some(("candidate", "begins to vote on"))
}

/// The kind of an [`EventLine`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EventKind {
    // Membership events
    /// The agent's node is ready.
    Ready,
    Up,
    Suspect,
    Busy,
    Recovered,
    Down,
    Left,
    /// The addresses, tags or services of a member have changed.
    Updated,
    /// A member with services is up, but this agent cannot reach it directly.
    Unreachable,
    Reachable,
    /// A member with services loses many of this agent's packets, or its loss has changed.
    Lossy,
    LossEnded,

    // Local node events
    /// The current membership. Sent first to a client that does not resume from an earlier event.
    Snapshot,
    CutOff,
    Reconnected,
    NameConflict,
    Refused,
    Unreached,
    HighLatency,
    Rejected,
    /// Events were lost, because the agent was too slow.
    Lagged,
    Stopped,

    /// Any other kind, such as a notice-only kind or an event from a newer agent version.
    #[serde(untagged)]
    Other(String),
}

impl std::fmt::Display for EventKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Serialize into the formatter so that the name matches the JSON.
        self.serialize(f)
    }
}

/// The query parameters of `GET /v1/events`.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct EventsStart {
    /// Start with up to this many past events instead of a snapshot.
    pub(crate) past: Option<usize>,
}
