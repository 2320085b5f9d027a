//! A member's record: its tags and services, their limits, and edits. `metadata` spreads it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use super::{UnknownName, numbered};

/// The longest encoding of a record, in bytes.
pub const MAX_RECORD_BYTES: usize = 16 * 1024;

/// The longest key of a tag or of a service's metadata, in bytes.
pub const MAX_KEY_BYTES: usize = 128;

/// The longest value of a tag or of a service's metadata, in bytes.
pub const MAX_VALUE_BYTES: usize = 4_096;

/// The longest name or id of a service, in bytes.
pub const MAX_SERVICE_NAME_BYTES: usize = 128;

/// The longest version text of a service, in bytes.
pub const MAX_SERVICE_VERSION_BYTES: usize = 128;

/// The longest host name of a service, and the longest of its labels (RFC 1035, section 2.3.4).
const MAX_HOST_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

/// The record of a member: its tags, and the services that it offers.
///
/// Only its owner changes it. Others see it while the member is up. The last version counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// Free text by key.
    pub tags: BTreeMap<String, String>,
    /// The services by [id](Service::id).
    pub services: BTreeMap<String, Service>,
}

/// One service that a member offers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Service {
    /// The name by which clients find it: ASCII letters, digits, `_`, `-`, `.`, `/` and `#`.
    pub name: String,
    /// Tells this instance from the other services of its member. By default it is the name.
    pub id: String,
    /// An IP address or a host name. If it is empty, the service is at the addresses of its member. `0.0.0.0` and `::` stand
    /// for those of one family.
    pub address: String,
    /// Labels that select instances in DNS and in the Consul API, such as `primary`.
    pub tags: Vec<String>,
    /// Free text, such as `2.3.1`; may be empty.
    pub version: String,
    /// Where it listens; 0 if it has no port.
    pub port: u16,
    /// Whether it can be used.
    pub status: ServiceStatus,
    /// How often weighted selection takes it, compared with others; 0 is never.
    pub weight: u16,
    /// Free text by key.
    pub metadata: BTreeMap<String, String>,
}

impl Service {
    /// Returns a service that runs, with weight 1, and without version and metadata. Port 0 means that it has no port.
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

    /// Sets the weight. A service with weight 0 is never chosen.
    #[must_use]
    pub const fn weight(mut self, weight: u16) -> Self {
        self.weight = weight;
        self
    }

    /// Adds an entry of metadata, or changes its value.
    #[must_use]
    pub fn metadata(mut self, key: &str, value: &str) -> Self {
        self.metadata.insert(key.to_owned(), value.to_owned());
        self
    }

    fn check(&self) -> Result<(), RecordError> {
        if self.name.is_empty() {
            return Err(RecordError::Empty { what: "name of a service" });
        }
        check_length("name of a service", &self.name, MAX_SERVICE_NAME_BYTES)?;
        for character in self.name.chars() {
            if !character.is_ascii_alphanumeric() && !"_-./#".contains(character) {
                return Err(RecordError::ServiceName { name: self.name.clone(), character });
            }
        }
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
    /// Whether a service can be used. Only [`Running`](Self::Running) ones are routed to.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum ServiceStatus {
        /// Not ready yet.
        Starting = 0 "starting",
        /// Takes work.
        #[default]
        Running = 1 "running",
        /// Finishes what it has and takes nothing new.
        Draining = 2 "draining",
        /// Takes nothing for a while.
        Paused = 3 "paused",
        /// Takes nothing, because a health check has failed.
        Failing = 4 "failing",
    }
}

/// Why a record cannot be changed in this way. Nothing has changed then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordError {
    /// The whole would be longer than others take.
    #[error(
        "the record would have {bytes} bytes, and may have {limit}: remove tags, or keep the \
         data elsewhere and publish where it is",
        limit = MAX_RECORD_BYTES
    )]
    TooLarge {
        /// Its length, encoded.
        bytes: usize,
    },
    /// A key or a name of nothing.
    #[error("a {what} may not be empty")]
    Empty {
        /// The kind of text, such as a tag's key.
        what: &'static str,
    },
    /// Longer than its limit.
    #[error("a {what} may have {limit} bytes, this one has {len}: {start:?}...")]
    TooLong {
        /// The kind of text, such as a tag's key.
        what: &'static str,
        /// How it begins.
        start: String,
        /// Its length in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// A key with a character that would not survive a command line.
    #[error("{text:?} is no {what}: {character:?} is not allowed in it")]
    Character {
        /// The kind of text, such as a tag's key.
        what: &'static str,
        /// The text.
        text: String,
        /// The first character that is not allowed.
        character: char,
    },
    /// A name that services do not have.
    #[error(
        "{name:?} is no name of a service: {character:?} is not allowed (letters, digits, '_', '-', '.', '/' and '#' are)"
    )]
    ServiceName {
        /// The rejected value.
        name: String,
        /// The first character that is not allowed.
        character: char,
    },
    /// The address of a service is neither an IP address nor a host name.
    #[error(
        "{0:?} is no address of a service: expected an IP address or a host name, without a port"
    )]
    Address(String),
    /// There is no such status.
    #[error("the status of a service: {0}")]
    Status(#[from] UnknownName),
    /// The id is in use on this node.
    #[error(
        "this node has registered a service {0:?} already: deregister it first, or give the new one another id"
    )]
    AlreadyRegistered(String),
    /// There is no such service.
    #[error("this node has not registered a service {0:?}")]
    NotRegistered(String),
}

/// A change of a node's own record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordEdit {
    /// Replaces the whole record.
    Replace(Record),
    /// Replaces all tags.
    SetTags(BTreeMap<String, String>),
    /// Adds these tags, or changes their values.
    MergeTags(BTreeMap<String, String>),
    /// Removes the tags with these keys, as far as there are any.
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
    /// Makes all of these changes, one after another. If one of them fails, or the result breaks a limit, makes none.
    All(Vec<Self>),
}

impl Record {
    /// Returns whether it has neither tags nor services.
    pub fn is_empty(&self) -> bool {
        self.tags.is_empty() && self.services.is_empty()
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
            RecordEdit::Replace(other) => *self = other,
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
            RecordEdit::All(edits) => edits.into_iter().try_for_each(|edit| self.edit(edit))?,
        }
        Ok(())
    }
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
