//! A member's record: its tags and services, their limits, and edits. `metadata` publishes it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use super::{MAX_CANDIDACIES, Participant, Subject, UnknownName, numbered};

/// The maximum size of the encoded tags and services of a record, in bytes.
pub const MAX_RECORD_BYTES: usize = 16 * 1024;

/// The maximum size of one encoded candidacy: its name, and at most 24 bytes for the rest.
const MAX_CANDIDACY_BYTES: usize = MAX_SERVICE_NAME_BYTES + 24;

/// The maximum size of a record with its candidacies, which take no room from tags and services.
pub(crate) const MAX_PUBLISHED_BYTES: usize =
    MAX_RECORD_BYTES + MAX_CANDIDACIES * MAX_CANDIDACY_BYTES;

/// The maximum length of a tag key or service metadata key, in bytes.
pub const MAX_KEY_BYTES: usize = 128;

/// The maximum length of a tag value or service metadata value, in bytes.
pub const MAX_VALUE_BYTES: usize = 4_096;

/// The maximum length of a service name or id, in bytes.
pub const MAX_SERVICE_NAME_BYTES: usize = 128;

/// The maximum length of a service version, in bytes.
pub const MAX_SERVICE_VERSION_BYTES: usize = 128;

/// The longest host name of a service, and the longest of its labels (RFC 1035, section 2.3.4).
const MAX_HOST_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

/// The record of a member: its tags, and the services that it offers.
///
/// Only the owner changes its record. Other members see the latest version while the owner is up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// The member's key-value tags.
    pub tags: BTreeMap<String, String>,
    /// The services by [id](Service::id).
    pub services: BTreeMap<String, Service>,
    /// Only the node changes these: no edit reaches them.
    pub(crate) candidacies: BTreeMap<Subject, Participant>,
}

/// One service that a member offers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Service {
    /// The name by which clients find it: ASCII letters, digits, `_`, `-`, `.`, `/` and `#`.
    pub name: String,
    /// The instance id, unique among the services of its member. Defaults to the name.
    pub id: String,
    /// An IP address or a host name. If it is empty, the service is at the addresses of its member. `0.0.0.0` and `::` stand
    /// for those of one family.
    pub address: String,
    /// Labels that select instances in DNS and in the Consul API, such as `primary`.
    pub tags: Vec<String>,
    /// Free text, such as `2.3.1`; may be empty.
    pub version: String,
    /// The port of the service, or 0 if it has none.
    pub port: u16,
    /// Whether the service accepts requests.
    pub status: ServiceStatus,
    /// The relative weight for weighted selection. An instance with weight 0 is not selected.
    pub weight: u16,
    /// Free-form key-value metadata.
    pub metadata: BTreeMap<String, String>,
}

impl Service {
    /// Creates a running service with weight 1, and without version and metadata. Port 0 means that it has no port.
    pub fn new(name: &str, port: u16) -> Self {
        Self {
            name: name.to_owned(),
            id: name.to_owned(),
            address: String::new(),
            tags: Vec::new(),
            version: String::new(),
            port,
            status: ServiceStatus::Running,
            weight: 1,
            metadata: BTreeMap::new(),
        }
    }

    /// Sets the id, so that one member can offer several instances of a service. It has no whitespace, and at most
    /// [`MAX_SERVICE_NAME_BYTES`].
    #[must_use]
    pub fn id(mut self, id: &str) -> Self {
        id.clone_into(&mut self.id);
        self
    }

    /// Sets an IP address or a host name, for a service that is not at the address of its member.
    #[must_use]
    pub fn address(mut self, address: &str) -> Self {
        address.clone_into(&mut self.address);
        self
    }

    /// Adds a tag of at most [`MAX_VALUE_BYTES`].
    #[must_use]
    pub fn tag(mut self, tag: &str) -> Self {
        self.tags.push(tag.to_owned());
        self
    }

    /// Sets the version, a free text of at most [`MAX_SERVICE_VERSION_BYTES`].
    #[must_use]
    pub fn version(mut self, version: &str) -> Self {
        version.clone_into(&mut self.version);
        self
    }

    /// Sets the status.
    #[must_use]
    pub fn status(mut self, status: ServiceStatus) -> Self {
        self.status = status;
        self
    }

    /// Sets the weight. Weighted selection skips a service with weight 0.
    #[must_use]
    pub const fn weight(mut self, weight: u16) -> Self {
        self.weight = weight;
        self
    }

    /// Adds a metadata entry, or changes its value.
    #[must_use]
    pub fn metadata(mut self, key: &str, value: &str) -> Self {
        self.metadata.insert(key.to_owned(), value.to_owned());
        self
    }

    fn check(&self) -> Result<(), RecordError> {
        check_service_name(&self.name)?;
        check_text("service id", &self.id, MAX_SERVICE_NAME_BYTES, char::is_whitespace)?;
        for tag in &self.tags {
            check_text("service tag", tag, MAX_VALUE_BYTES, char::is_control)?;
        }
        if !self.address.is_empty() && !is_address(&self.address) {
            return Err(RecordError::Address(self.address.chars().take(MAX_HOST_BYTES).collect()));
        }
        check_length("version of a service", &self.version, MAX_SERVICE_VERSION_BYTES)?;
        check_map("metadata key", &self.metadata)
    }
}

numbered! {
    /// The status of a service instance. Only [`Running`](Self::Running) and
    /// [`Warning`](Self::Warning) instances receive traffic.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum ServiceStatus {
        /// Not ready yet.
        Starting = 0 "starting",
        /// Accepts requests.
        #[default]
        Running = 1 "running",
        /// Finishes its current requests and accepts no new ones.
        Draining = 2 "draining",
        /// Temporarily accepts no requests.
        Paused = 3 "paused",
        /// Accepts no requests, because a health check has failed.
        Failing = 4 "failing",
        /// Runs and accepts requests, but a health check reports overload or degradation.
        Warning = 5 "warning",
    }
}

impl ServiceStatus {
    /// Returns whether an instance with this status counts as running, and receives traffic.
    pub const fn accepts_requests(self) -> bool {
        matches!(self, Self::Running | Self::Warning)
    }
}

/// Why a record or an edit is invalid. A failed edit leaves the record unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordError {
    /// The encoded record would exceed [`MAX_RECORD_BYTES`].
    #[error(
        "the record would have {bytes} bytes, and may have {limit}: remove tags, or keep the \
         data elsewhere and publish its location",
        limit = MAX_RECORD_BYTES
    )]
    TooLarge {
        /// The encoded length in bytes.
        bytes: usize,
    },
    /// A key or a name is empty.
    #[error("a {what} must not be empty")]
    Empty {
        /// The kind of text, such as a tag's key.
        what: &'static str,
    },
    /// Longer than its limit.
    #[error("a {what} is limited to {limit} bytes, but has {len}: {start:?}...")]
    TooLong {
        /// The kind of text, such as a tag's key.
        what: &'static str,
        /// The start of the text.
        start: String,
        /// Its length in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The text contains a character that is not allowed.
    #[error("{text:?} is not a valid {what}: {character:?} is not allowed in it")]
    Character {
        /// The kind of text, such as a tag's key.
        what: &'static str,
        /// The text.
        text: String,
        /// The first character that is not allowed.
        character: char,
    },
    /// The service name contains a character that is not allowed.
    #[error(
        "{name:?} is not a valid service name: {character:?} is not allowed; use letters, digits, '_', '-', '.', '/' and '#'"
    )]
    ServiceName {
        /// The rejected value.
        name: String,
        /// The first character that is not allowed.
        character: char,
    },
    /// The address of a service is neither an IP address nor a host name.
    #[error("invalid service address {0:?}: expected an IP address or a host name, without a port")]
    Address(String),
    /// There is no such status.
    #[error("invalid service status: {0}")]
    Status(#[from] UnknownName),
    /// The id is in use on this node.
    #[error(
        "the service {0:?} is already registered on this node: deregister it first, or use a different id"
    )]
    AlreadyRegistered(String),
    /// There is no such service.
    #[error("the service {0:?} is not registered on this node")]
    NotRegistered(String),
}

/// A change of a node's own record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordEdit {
    /// Replaces all tags and services.
    Replace(Record),
    /// Replaces all tags.
    SetTags(BTreeMap<String, String>),
    /// Adds these tags, or changes their values.
    MergeTags(BTreeMap<String, String>),
    /// Removes the tags with these keys. Missing keys are ignored.
    RemoveTags(Vec<String>),
    /// Adds a service that is not registered yet.
    Register(Service),
    /// Adds a service, or replaces the one with its id.
    Put(Service),
    /// Changes the status of a service.
    SetStatus {
        /// The id of the service.
        name: String,
        /// Its new status.
        status: ServiceStatus,
    },
    /// Removes the service with this id.
    Deregister(String),
}

impl Record {
    /// Returns whether it has neither tags nor services.
    pub fn is_empty(&self) -> bool {
        self.tags.is_empty() && self.services.is_empty()
    }

    /// Returns the elections and shardings in which the member takes part.
    #[doc(hidden)]
    pub const fn candidacies(&self) -> &BTreeMap<Subject, Participant> {
        &self.candidacies
    }

    /// Returns the empty record, which all members without tags and services share.
    pub fn nothing() -> Arc<Self> {
        static NOTHING: LazyLock<Arc<Record>> = LazyLock::new(Arc::default);
        Arc::clone(&NOTHING)
    }

    /// Replaces all tags.
    #[must_use]
    pub fn with_tags(mut self, tags: BTreeMap<String, String>) -> Self {
        self.tags = tags;
        self
    }

    /// Adds a service, or replaces the one with its id.
    #[must_use]
    pub fn with_service(mut self, service: Service) -> Self {
        self.services.insert(service.id.clone(), service);
        self
    }

    /// Checks every name, key and value. [`check`](Self::check) also checks the encoded length.
    pub(crate) fn check_fields(&self) -> Result<(), RecordError> {
        check_map("tag", &self.tags)?;
        for (name, service) in &self.services {
            if *name != service.id {
                return Err(RecordError::NotRegistered(name.clone()));
            }
            service.check()?;
        }
        Ok(())
    }

    /// Makes a change without a check of the limits.
    pub(crate) fn edit(&mut self, edit: RecordEdit) -> Result<(), RecordError> {
        match edit {
            RecordEdit::Replace(other) => {
                self.tags = other.tags;
                self.services = other.services;
            }
            RecordEdit::SetTags(tags) => self.tags = tags,
            RecordEdit::MergeTags(tags) => self.tags.extend(tags),
            RecordEdit::RemoveTags(keys) => self.tags.retain(|key, _| !keys.contains(key)),
            RecordEdit::Register(service) if self.services.contains_key(&service.id) => {
                return Err(RecordError::AlreadyRegistered(service.id));
            }
            RecordEdit::Register(service) | RecordEdit::Put(service) => {
                self.services.insert(service.id.clone(), service);
            }
            RecordEdit::SetStatus { name, status } => {
                let service = self.services.get_mut(&name);
                service.ok_or(RecordError::NotRegistered(name))?.status = status;
            }
            RecordEdit::Deregister(name) => {
                let removed = self.services.remove(&name);
                removed.map(drop).ok_or(RecordError::NotRegistered(name))?;
            }
        }
        Ok(())
    }
}

pub(crate) fn check_service_name(name: &str) -> Result<(), RecordError> {
    if name.is_empty() {
        return Err(RecordError::Empty { what: "name of a service" });
    }
    check_length("name of a service", name, MAX_SERVICE_NAME_BYTES)?;
    for character in name.chars() {
        if !character.is_ascii_alphanumeric() && !"_-./#".contains(character) {
            return Err(RecordError::ServiceName { name: name.to_owned(), character });
        }
    }
    Ok(())
}

fn check_map(what: &'static str, map: &BTreeMap<String, String>) -> Result<(), RecordError> {
    for (key, value) in map {
        check_text(what, key, MAX_KEY_BYTES, |character| {
            character == '=' || character.is_whitespace()
        })?;
        check_length("value", value, MAX_VALUE_BYTES)?;
    }
    Ok(())
}

/// Checks a text that is not empty, and has no control characters.
fn check_text(
    what: &'static str,
    text: &str,
    limit: usize,
    is_forbidden: fn(char) -> bool,
) -> Result<(), RecordError> {
    if text.is_empty() {
        return Err(RecordError::Empty { what });
    }
    check_length(what, text, limit)?;
    match text.chars().find(|character| character.is_control() || is_forbidden(*character)) {
        Some(character) => Err(RecordError::Character { what, text: text.to_owned(), character }),
        None => Ok(()),
    }
}

fn is_address(text: &str) -> bool {
    if text.parse::<IpAddr>().is_ok() {
        return true;
    }
    let host = text.strip_suffix('.').unwrap_or(text);
    // A mistyped IPv4 address is no host name.
    let is_numeric = host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    host.len() <= MAX_HOST_BYTES && !is_numeric && host.split('.').all(is_label)
}

fn is_label(label: &str) -> bool {
    let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_plain && (1..=MAX_LABEL_BYTES).contains(&label.len())
}

fn check_length(what: &'static str, text: &str, limit: usize) -> Result<(), RecordError> {
    const QUOTED_CHARS: usize = 40;
    if text.len() <= limit {
        return Ok(());
    }
    let start = text.chars().take(QUOTED_CHARS).collect();
    Err(RecordError::TooLong { what, start, len: text.len(), limit })
}
