//! Record size limits, and validation of names and keys.

use std::net::IpAddr;

use super::{MAX_CANDIDACIES, ParseError, Tags};

/// The maximum size of the encoded tags and services of a record, in bytes. A single value may
/// use all of it.
pub const MAX_RECORD_BYTES: usize = 64 * 1024;

/// The maximum size of one encoded candidacy: its name, and at most 24 bytes for the rest.
const MAX_CANDIDACY_BYTES: usize = MAX_SERVICE_NAME_BYTES + 24;

/// The maximum length of the reason for a service's status or for a member's maintenance, in bytes.
pub const MAX_REASON_BYTES: usize = 480;

/// The maximum size of the encoded maintenance: its reason, and at most 32 bytes for the rest.
const MAX_MAINTENANCE_BYTES: usize = MAX_REASON_BYTES + 32;

/// The maximum size of a whole encoded record. Maintenance and candidacies don't count towards
/// `MAX_RECORD_BYTES`, so that a full record has room for them. The longest candidacies still leave
/// room for the member's addresses.
pub(crate) const MAX_PUBLISHED_BYTES: usize =
    MAX_RECORD_BYTES + MAX_MAINTENANCE_BYTES + MAX_CANDIDACIES * MAX_CANDIDACY_BYTES;

/// The maximum length of a tag key or service metadata key, in bytes.
pub const MAX_KEY_BYTES: usize = 128;

/// The maximum length of a service name or id, in bytes.
pub const MAX_SERVICE_NAME_BYTES: usize = 128;

/// The maximum length of a service version, in bytes.
pub const MAX_SERVICE_VERSION_BYTES: usize = 128;

/// `MAX_HOST_BYTES` limits the length of a host name, and `MAX_LABEL_BYTES` limits each of its
/// labels (RFC 1035, section 2.3.4).
const MAX_HOST_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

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
    /// A key, name or other text exceeds its length limit.
    #[error("a {what} is limited to {limit} bytes, but has {len}: {start:?}...")]
    TooLong {
        /// The kind of text, such as a tag's key.
        what: &'static str,
        /// The start of the text.
        start: String,
        /// The length of the text, in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The text contains a character that is not allowed.
    #[error("{text:?} is not a valid {what}: {character:?} is not allowed in it")]
    Character {
        /// The kind of text, such as a tag's key.
        what: &'static str,
        /// The rejected text.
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
    /// The name doesn't match any service status.
    #[error("invalid service status: {0}")]
    Status(ParseError),
    /// A service with this id is already registered on this node.
    #[error(
        "the service {0:?} is already registered on this node: deregister it first, or use a different id"
    )]
    AlreadyRegistered(String),
    /// No service with this id is registered on this node.
    #[error("the service {0:?} is not registered on this node")]
    NotRegistered(String),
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

pub(super) fn check_keys(what: &'static str, tags: &Tags) -> Result<(), RecordError> {
    for key in tags.keys() {
        check_text(what, key, MAX_KEY_BYTES, |character| {
            character == '=' || character.is_whitespace()
        })?;
    }
    Ok(())
}

/// Checks that `text` is non-empty, fits in `limit` bytes, and contains no control or forbidden
/// characters.
pub(super) fn check_text(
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

/// Checks that `address` is an IP address or a host name.
///
/// # Errors
/// [`RecordError::Address`] if it is neither.
pub fn check_address(address: &str) -> Result<(), RecordError> {
    if is_address(address) {
        return Ok(());
    }
    Err(RecordError::Address(address.chars().take(MAX_HOST_BYTES).collect()))
}

fn is_address(text: &str) -> bool {
    if text.parse::<IpAddr>().is_ok() {
        return true;
    }
    let host = text.trim_suffix('.');
    // Reject all-numeric names, which are most likely mistyped IPv4 addresses.
    let is_numeric = host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    host.len() <= MAX_HOST_BYTES && !is_numeric && host.split('.').all(is_label)
}

fn is_label(label: &str) -> bool {
    let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_plain && (1..=MAX_LABEL_BYTES).contains(&label.len())
}

pub(super) fn check_length(
    what: &'static str,
    text: &str,
    limit: usize,
) -> Result<(), RecordError> {
    const QUOTED_CHARS: usize = 40;
    if text.len() <= limit {
        return Ok(());
    }
    let start = text.chars().take(QUOTED_CHARS).collect();
    Err(RecordError::TooLong { what, start, len: text.len(), limit })
}
