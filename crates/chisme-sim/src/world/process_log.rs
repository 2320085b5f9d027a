//! The log of one process: its events, its command results and how it exited.

use std::time::Duration;

use chisme_proto::{
    CandidacyError, CandidacyId, ContactReport, DownCause, Event, Grant, Instant, MemberKeys,
    NodeName, NodeStatus, PublishError, Received, RecordError, RequestId, StopReason,
};

use super::view::{View, change};

/// Everything that a process has reported to its user, from its start to its end.
#[derive(Debug, Default)]
pub struct ProcessLog {
    /// The events, in chronological order.
    pub events: Vec<(Instant, Event)>,
    /// The results of `connect`.
    pub connected: Vec<(RequestId, Vec<ContactReport>)>,
    /// The keys of all members, after each key change.
    pub keys: Vec<(RequestId, Vec<MemberKeys>)>,
    /// The results of `ping`.
    pub ponged: Vec<(RequestId, Option<Duration>)>,
    /// The results of tag and service updates.
    pub edited: Vec<(RequestId, Result<(), RecordError>)>,
    /// The received messages and `Missed` notifications.
    pub received: Vec<(Instant, Received)>,
    /// The results of `publish`.
    pub published: Vec<(RequestId, Result<(), PublishError>)>,
    /// The results of beginning a candidacy.
    pub begun: Vec<(CandidacyId, Result<(), CandidacyError>)>,
    /// The grants for each candidacy, in chronological order.
    pub grants: Vec<(Instant, CandidacyId, Option<Grant>)>,
    /// When and why it stopped by itself, if it did.
    pub stopped: Option<(Instant, StopReason)>,
    /// Its counters and sizes when it ended.
    pub last_status: Option<NodeStatus>,
    pub(crate) view: View,
}

/// Describes a membership change in two words, such as `up n1`. Returns `None` for other events.
pub fn describe(event: &Event) -> Option<String> {
    change(event).map(|(verb, member, _)| format!("{verb} {}", label(&member.name)))
}

/// Describes why a member is down, such as `the process exited (reported by n3, confirmed)`. Names
/// the reporter by its label.
pub fn describe_cause(cause: &DownCause) -> String {
    let text = cause.to_string();
    match &cause.reported_by {
        Some(reporter) => text.replace(reporter.as_str(), &label(reporter)),
        None => text,
    }
}

/// Returns a node's label, which is its name without the `@sim` suffix.
pub(crate) fn label(name: &NodeName) -> String {
    let text = name.as_str();
    text.trim_suffix("@sim").to_owned()
}
