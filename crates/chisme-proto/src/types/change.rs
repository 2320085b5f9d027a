//! Changes to a member, and record diffing.

use std::fmt;

use super::{Record, Service};

/// The maximum number of characters of a tag value shown when displaying a [`Change`].
const MAX_QUOTED_CHARS: usize = 40;

/// A change to a member, as reported by an `Updated` event.
///
/// `Display` gives a short, human-readable line, such as `service web: running -> draining`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// A tag was added, changed or removed.
    Tag {
        /// The tag's key.
        key: String,
        /// The previous value, or `None` if the tag was added.
        old: Option<String>,
        /// The new value, or `None` if the tag was removed.
        new: Option<String>,
    },
    /// A service was registered, changed or deregistered.
    Service {
        /// The service's id.
        id: String,
        /// The previous service, or `None` if the service is newly registered.
        old: Option<Box<Service>>,
        /// The new service, or `None` if it was deregistered.
        new: Option<Box<Service>>,
    },
    /// The member's agent has entered or left maintenance, or has changed the reason.
    Maintenance {
        /// The reason, which may be empty, or `None` if the maintenance has ended.
        reason: Option<String>,
    },
    /// The member's addresses have changed, or a different address is now known to work.
    Addresses,
    /// The member's participation in a leader election or in key ownership has changed.
    Candidacies,
    /// The member's record, which was previously unknown, has arrived.
    RecordKnown,
    /// The member's record was dropped because the memory limit for records was reached.
    RecordUnknown,
}

impl Change {
    /// Returns the change, if any, between two values of `is_record_known`.
    pub(crate) const fn of_knowledge(was_known: bool, is_known: bool) -> Option<Self> {
        match (was_known, is_known) {
            (false, true) => Some(Self::RecordKnown),
            (true, false) => Some(Self::RecordUnknown),
            _ => None,
        }
    }
}

impl Record {
    /// Returns the changes that lead from `earlier` to this record.
    pub fn changes_since(&self, earlier: &Self) -> Vec<Change> {
        let mut changes = Vec::new();
        if std::ptr::eq(self, earlier) {
            return changes;
        }
        let removed = earlier.tags.keys().filter(|key| !self.tags.contains_key(key));
        for key in self.tags.keys().chain(removed) {
            let old = earlier.tags.get(key);
            let new = self.tags.get(key);
            if old != new {
                let key = key.to_owned();
                changes.push(Change::Tag {
                    key,
                    old: old.map(Into::into),
                    new: new.map(Into::into),
                });
            }
        }
        let removed = earlier.services.keys().filter(|id| !self.services.contains_key(id));
        for id in self.services.keys().chain(removed) {
            let old = earlier.services.get(id);
            let new = self.services.get(id);
            if old != new {
                let id = id.to_owned();
                changes.push(Change::Service { id, old: old.map(boxed), new: new.map(boxed) });
            }
        }
        if self.maintenance != earlier.maintenance {
            changes.push(Change::Maintenance { reason: self.maintenance.clone() });
        }
        if self.candidacies != earlier.candidacies {
            changes.push(Change::Candidacies);
        }
        changes
    }
}

fn boxed(service: &Service) -> Box<Service> {
    Box::new(service.clone())
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tag { key, old, new } => match (old, new) {
                (_, None) => write!(f, "tag {key} removed"),
                (None, Some(new)) => write!(f, "tag {key} added: {}", Quoted(new)),
                (Some(old), Some(new)) => {
                    write!(f, "tag {key}: {} -> {}", Quoted(old), Quoted(new))
                }
            },
            Self::Service { id, old, new } => match (old, new) {
                (_, None) => write!(f, "service {id} deregistered"),
                (None, Some(new)) => write!(f, "service {id} registered: {}", new.status),
                (Some(old), Some(new)) if old.status != new.status => {
                    write!(f, "service {id}: {} -> {}", old.status, new.status)
                }
                (Some(old), Some(new)) if old.agent.outlives_node && !new.agent.outlives_node => {
                    write!(f, "service {id} will be withdrawn with its agent")
                }
                (Some(_), Some(_)) => write!(f, "service {id} changed"),
            },
            Self::Maintenance { reason } => match reason.as_deref() {
                None => f.write_str("maintenance ended"),
                Some("") => f.write_str("in maintenance"),
                Some(reason) => write!(f, "in maintenance: {}", Quoted(reason)),
            },
            Self::Addresses => f.write_str("addresses changed"),
            Self::Candidacies => f.write_str("leader election or key ownership changed"),
            Self::RecordKnown => f.write_str("tags and services are known now"),
            Self::RecordUnknown => f.write_str("tags and services are no longer known"),
        }
    }
}

/// Displays a value quoted, escaped and truncated to `MAX_QUOTED_CHARS`.
struct Quoted<'a>(&'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.char_indices().nth(MAX_QUOTED_CHARS) {
            Some((end, _)) => write!(f, "{:?}...", &self.0[..end]),
            None => write!(f, "{:?}", self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServiceStatus;

    #[test]
    fn changes_list_only_differences() {
        let old = Record::default()
            .with_tags([("gone", "1"), ("same", "1"), ("zone", "a")].into())
            .with_service(Service::new("gone", 1))
            .with_service(Service::new("port", 1))
            .with_service(Service::new("same", 1))
            .with_service(Service::new("web", 1));
        let long = format!("\n{}", "ä".repeat(100));
        let mut new = Record::default()
            .with_tags([("long", long.as_str()), ("same", "1"), ("zone", "b")].into())
            .with_service(Service::new("new", 1))
            .with_service(Service::new("port", 2))
            .with_service(Service::new("same", 1))
            .with_service(Service::new("web", 1).with_status(ServiceStatus::Draining));
        new.maintenance = Some("new disk".to_owned());
        let texts: Vec<String> = new.changes_since(&old).iter().map(Change::to_string).collect();
        let expected = [
            &format!("tag long added: \"\\n{}\"...", "ä".repeat(39)),
            r#"tag zone: "a" -> "b""#,
            "tag gone removed",
            "service new registered: running",
            "service port changed",
            "service web: running -> draining",
            "service gone deregistered",
            r#"in maintenance: "new disk""#,
        ];
        assert_eq!(texts, expected);
        assert_eq!(new.changes_since(&new), []);
    }
}
