//! Operator notices for `chisme status`: the latest of each kind, with a repeat count.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use chisme::diagnostics::{Rejection, Warning};
use chisme::{Event, NodeState};

use crate::api::events::EventKind;
use crate::api::formats::rfc3339;
use crate::api::status::{Notice, WRONG_KEY_HINT};

/// The maximum number of notices per kind. The oldest notice is evicted first.
const MAX_NOTICES_PER_KIND: usize = 8;

/// How long rejected datagrams from a misconfigured node are reported as a current problem.
const MISMATCH_WINDOW: Duration = Duration::from_secs(60);

/// The message shown when this node appears to be isolated.
pub(super) const CUT_OFF_TEXT: &str =
    "members are missing, and no member answers this node: it may be cut off";

/// The notices, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Notices {
    entries: VecDeque<Entry>,
}

#[derive(Debug)]
struct Entry {
    at: SystemTime,
    described: NoticeText,
    count: u64,
}

/// An operator-facing description of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NoticeText {
    pub(crate) kind: EventKind,
    /// The message. Notices with the same kind and text are merged.
    pub(crate) text: String,
    /// How many occurrences the event reports.
    pub(crate) count: u64,
    /// Why datagrams were rejected, if that is what the event reports.
    pub(crate) rejection: Option<Rejection>,
}

impl Notices {
    /// Creates the initial list from messages about state that could not be restored at startup.
    pub(crate) fn not_restored(texts: Vec<String>, at: SystemTime) -> Self {
        let mut notices = Self::default();
        for text in texts {
            let kind = EventKind::Other("not_restored".to_owned());
            notices.add_text(NoticeText { kind, text, count: 1, rejection: None }, at);
        }
        notices
    }

    /// Adds a notice for `event` if it is relevant to the operator.
    pub(crate) fn add(&mut self, event: &Event, at: SystemTime) {
        if let Some(described) = describe(event) {
            self.add_text(described, at);
        }
    }

    pub(super) fn add_text(&mut self, described: NoticeText, at: SystemTime) {
        let mut count = described.count;
        let mut of_kind = 0;
        let mut oldest = None;
        let mut replaced = None;
        for (index, entry) in self.entries.iter().enumerate() {
            if entry.described.kind != described.kind {
                continue;
            }
            of_kind += 1;
            oldest = oldest.or(Some(index));
            if entry.described.text == described.text {
                replaced = Some(index);
                count = count.saturating_add(entry.count);
            }
        }
        if replaced.is_none() && of_kind >= MAX_NOTICES_PER_KIND {
            replaced = oldest;
        }
        if let Some(index) = replaced {
            self.entries.remove(index);
        }
        self.entries.push_back(Entry { at, described, count });
    }

    /// Returns the notices from the last minute about peers that use a different cookie. Once this
    /// node is ready, an unknown key is the sender's problem.
    pub(crate) fn mismatches(&self, state: NodeState, now: SystemTime) -> Vec<String> {
        let mut texts = Vec::new();
        for entry in &self.entries {
            let is_recent = now.duration_since(entry.at).is_ok_and(|age| age < MISMATCH_WINDOW);
            let is_mismatch = match entry.described.rejection {
                Some(Rejection::UnknownKey) => state == NodeState::Joining,
                Some(Rejection::BadTag) => true,
                _ => false,
            };
            if is_recent && is_mismatch {
                texts.push(entry.described.text.clone());
            }
        }
        texts
    }

    /// Returns all notices, oldest first.
    pub(crate) fn list(&self) -> Vec<Notice> {
        let mut notices = Vec::new();
        for entry in &self.entries {
            notices.push(Notice {
                at: rfc3339(entry.at),
                kind: entry.described.kind.clone(),
                text: entry.described.text.clone(),
                count: entry.count,
            });
        }
        notices
    }
}

/// Describes an event for the operator. Returns `None` for events that need no notice, such as
/// membership changes.
pub(crate) fn describe(event: &Event) -> Option<NoticeText> {
    let (kind, text) = match event {
        Event::CutOff => (EventKind::CutOff, CUT_OFF_TEXT),
        Event::Reconnected => (EventKind::Reconnected, "this node is no longer cut off"),
        Event::Warning(warning) => return describe_incident(warning),
        _ => return None,
    };
    Some(NoticeText { kind, text: text.to_owned(), count: 1, rejection: None })
}

/// Returns `None` for a lasting condition, which the status lists as a problem instead.
fn describe_incident(warning: &Warning) -> Option<NoticeText> {
    let (kind, text) = match warning {
        Warning::NameConflict { name, holder, claimant, ours, .. } => {
            let whose = if *ours { " (the name of this node)" } else { "" };
            (
                EventKind::NameConflict,
                format!("{name}{whose} is in use at both {holder} and {claimant}"),
            )
        }
        Warning::Refused { .. } => (EventKind::Refused, warning.to_string()),
        Warning::Unreached { advertised, .. } => (
            EventKind::Unreached,
            format!(
                "no member reaches this node at {advertised}, so clients cannot use its services: set --advertise to a reachable address of this host"
            ),
        ),
        Warning::HighLatency { peer, round_trip, suggested, .. } => (
            EventKind::HighLatency,
            format!(
                "{peer} takes {} ms to answer, so running members may be reported down, and stay down: set --down-after {suggested:?} on all nodes",
                round_trip.as_millis()
            ),
        ),
        &Warning::Rejected { from, reason, count, .. } => {
            let text = describe_rejection(from.ip(), reason);
            return Some(NoticeText {
                kind: EventKind::Rejected,
                text,
                count,
                rejection: Some(reason),
            });
        }
        _ => return None,
    };
    Some(NoticeText { kind, text, count: 1, rejection: None })
}

fn describe_rejection(ip: IpAddr, reason: Rejection) -> String {
    match reason {
        Rejection::UnknownKey | Rejection::BadTag => {
            format!("datagrams from {ip} failed authentication ({reason}): {WRONG_KEY_HINT}")
        }
        Rejection::KeyChangeRefused => format!(
            "refused a key change from {ip}, which used an old cookie: if that is no member in an interrupted rotation, the cookie has leaked"
        ),
        _ => format!("datagrams from {ip} were dropped ({reason})"),
    }
}

#[cfg(test)]
mod tests {
    use chisme::test_util::variants;

    use super::*;

    fn rejected(ip: u8, reason: Rejection) -> Event {
        Event::Warning(variants::rejected(([10, 0, 0, ip], 4747).into(), reason, 3))
    }

    #[test]
    fn repeated_notice_is_counted_and_moved() {
        let mut notices = Notices::default();
        let now = SystemTime::UNIX_EPOCH;
        notices.add(&rejected(7, Rejection::UnknownKey), now);
        notices.add(&rejected(8, Rejection::Malformed), now);
        notices.add(&rejected(7, Rejection::UnknownKey), now);
        let list = notices.list();
        assert_eq!(list.len(), 2);
        assert_eq!(list[1].count, 6);
        assert_eq!(
            list[1].text,
            "datagrams from 10.0.0.7 failed authentication (unknown_key): different cookie or cluster name?"
        );
    }

    #[test]
    fn unknown_key_is_a_problem_only_until_the_node_is_ready() {
        let mut notices = Notices::default();
        let now = SystemTime::UNIX_EPOCH;
        notices.add(&rejected(7, Rejection::UnknownKey), now);
        assert_eq!(notices.mismatches(NodeState::Joining, now).len(), 1);
        assert!(notices.mismatches(NodeState::First, now).is_empty());
        assert_eq!(notices.list().len(), 1);
    }

    #[test]
    fn flood_of_one_kind_does_not_evict_other_kinds() {
        let mut notices = Notices::default();
        let now = SystemTime::UNIX_EPOCH;
        let conflict = variants::name_conflict(
            "n1@a".parse().expect("valid"),
            ([10, 0, 0, 1], 1).into(),
            ([10, 0, 0, 2], 1).into(),
        );
        notices.add(&Event::Warning(conflict), now);
        for ip in 0..100 {
            notices.add(&rejected(ip, Rejection::UnknownKey), now);
        }
        let list = notices.list();
        assert_eq!(list.len(), MAX_NOTICES_PER_KIND + 1);
        assert_eq!(list[0].kind, EventKind::NameConflict);
    }
}
