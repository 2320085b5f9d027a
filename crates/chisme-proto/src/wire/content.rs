//! The encoding of records and messages, and the record size limit. Fragmentation is handled by
//! `bodies::transfer`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bincode::{BorrowDecode, Encode};

use super::codec::Extensible;
use super::{Malformed, decode_record, encode, encoded_len};
use crate::types::check_service_name;
use crate::{
    Endpoints, MAX_CANDIDACIES, MAX_RECORD_BYTES, MAX_TOPIC_BYTES, Participant, Record, RecordEdit,
    RecordError, Subject,
};

/// A published record version, together with its original encoding for forwarding to peers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Published {
    pub(crate) version: u64,
    pub(crate) record: Arc<Record>,
    /// The member's addresses, if it publishes them. Boxed because most members do not.
    pub(crate) endpoints: Option<Box<Endpoints>>,
    pub(crate) encoded: Arc<[u8]>,
    /// The memory used by the record and its encoding, in bytes.
    pub(crate) memory_size: usize,
}

impl Published {
    pub(crate) fn new(
        version: u64,
        record: Arc<Record>,
        endpoints: Option<Endpoints>,
        encoded: Vec<u8>,
    ) -> Self {
        let memory_size = record.memory_size() + encoded.len();
        let endpoints = endpoints.map(Box::new);
        Self { version, record, endpoints, encoded: encoded.into(), memory_size }
    }

    /// Decodes and validates a record.
    pub(crate) fn read(version: u64, bytes: Vec<u8>) -> Result<Arc<Self>, Malformed> {
        let (record, endpoints) = record_from_bytes(&bytes)?;
        Ok(Arc::new(Self::new(version, Arc::new(record), endpoints, bytes)))
    }
}

impl Record {
    /// Returns the length of the encoded tags and services, in bytes. The limit is
    /// [`MAX_RECORD_BYTES`].
    pub fn encoded_len(&self) -> usize {
        encoded_len(&self.tags) + encoded_len(&self.services)
    }

    /// Validates every name, key and value, and the encoded length.
    ///
    /// # Errors
    /// [`RecordError`] quotes what is wrong, and names the limit.
    pub fn check(&self) -> Result<(), RecordError> {
        self.check_fields()?;
        let bytes = self.encoded_len();
        if bytes > MAX_RECORD_BYTES { Err(RecordError::TooLarge { bytes }) } else { Ok(()) }
    }

    /// Returns the record after a change.
    ///
    /// # Errors
    /// [`RecordError`] if the edit refers to a missing service, or its result is invalid.
    pub fn edited(&self, edit: RecordEdit) -> Result<Self, RecordError> {
        let mut record = self.clone();
        record.edit(edit)?;
        record.check()?;
        Ok(record)
    }
}

#[derive(Encode, BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
struct Candidacy {
    subject: Subject,
    participant: Participant,
}

/// Encodes a record, together with the member's `endpoints` if it publishes them.
pub(crate) fn record_to_bytes(record: &Record, endpoints: Option<Endpoints>) -> Vec<u8> {
    let mut candidacies = Vec::new();
    for (subject, &participant) in &record.candidacies {
        candidacies.push(Extensible(Candidacy { subject: subject.clone(), participant }));
    }
    let mut bytes = Vec::new();
    encode(&record.tags, &mut bytes);
    encode(&record.services, &mut bytes);
    encode(&record.maintenance, &mut bytes);
    encode(&candidacies, &mut bytes);
    encode(&endpoints, &mut bytes);
    bytes
}

/// Decodes and validates a record. Also returns the member's addresses, if the record has them.
fn record_from_bytes(bytes: &[u8]) -> Result<(Record, Option<Endpoints>), Malformed> {
    let (tags, rest) = decode_record(bytes)?;
    let (services, rest) = decode_record(rest)?;
    if bytes.len() - rest.len() > MAX_RECORD_BYTES {
        return Err(Malformed);
    }
    let (maintenance, rest) = decode_record(rest)?;
    let (candidacies, rest) = decode_record(rest)?;
    let (endpoints, _later_fields) = decode_record::<Option<Endpoints>>(rest)?;
    if endpoints.is_some_and(|endpoints| !endpoints.are_usable()) {
        return Err(Malformed);
    }
    let candidacies = check_candidacies(candidacies)?;
    let record = Record { tags, services, maintenance, candidacies };
    record.check_fields().map_err(|_| Malformed)?;
    Ok((record, endpoints))
}

fn check_candidacies(
    list: Vec<Extensible<Candidacy>>,
) -> Result<BTreeMap<Subject, Participant>, Malformed> {
    if list.len() > MAX_CANDIDACIES {
        return Err(Malformed);
    }
    let mut candidacies = BTreeMap::new();
    for Extensible(Candidacy { subject, participant }) in list {
        if check_service_name(subject.name()).is_err() || !participant.is_valid() {
            return Err(Malformed);
        }
        candidacies.insert(subject, participant);
    }
    Ok(candidacies)
}

/// Encodes a message as a one-byte topic length, the topic, and the data.
///
/// The caller must have checked the topic length.
pub(crate) fn message_to_bytes(topic: &str, data: &[u8]) -> Vec<u8> {
    let topic_len = u8::try_from(topic.len()).expect("a topic has at most 128 bytes");
    [&[topic_len], topic.as_bytes(), data].concat()
}

/// Decodes a message into its topic and data.
pub(crate) fn message_from_bytes(bytes: &[u8]) -> Result<(&str, &[u8]), Malformed> {
    let (&topic_len, rest) = bytes.split_first().ok_or(Malformed)?;
    if !(1..=MAX_TOPIC_BYTES).contains(&topic_len.into()) {
        return Err(Malformed);
    }
    let (topic, data) = rest.split_at_checked(topic_len.into()).ok_or(Malformed)?;
    Ok((str::from_utf8(topic).map_err(|_| Malformed)?, data))
}
