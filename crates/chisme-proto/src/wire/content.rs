//! The encoding of records and messages, and the record size limit. Fragmentation is handled by
//! `bodies::transfer`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bincode::{BorrowDecode, Encode};

use super::{Malformed, decode_record, encode, encoded_len};
use crate::types::{MAX_PUBLISHED_BYTES, check_service_name};
use crate::{
    Endpoints, MAX_CANDIDACIES, MAX_RECORD_BYTES, MAX_TOPIC_BYTES, Participant, Record, RecordEdit,
    RecordError, Service, Services, Subject, Tags, is_unchecked, outlives_node,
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
        encoded_len(&self.tags) + encoded_len(&self.services.shared())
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

/// Encodes a record: its tags and services, and then its candidacies, the member's `endpoints` and
/// the bitmaps of its services, as far as there are any.
pub(crate) fn record_to_bytes(record: &Record, endpoints: Option<Endpoints>) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(&record.tags, &mut bytes);
    encode(&record.services.shared(), &mut bytes);
    let mut candidacies = Vec::new();
    for (subject, participant) in &record.candidacies {
        candidacies.push(Candidacy { subject: subject.clone(), participant: *participant });
    }
    let outliving = Bitmap::of(&record.services, outlives_node);
    let unchecked = Bitmap::of(&record.services, is_unchecked);
    // Each field is needed if it or a later field has a value.
    let mut needed_len = bytes.len();
    encode(&candidacies, &mut bytes);
    if !candidacies.is_empty() {
        needed_len = bytes.len();
    }
    encode(&endpoints, &mut bytes);
    if endpoints.is_some() {
        needed_len = bytes.len();
    }
    for Bitmap(bitmap) in [outliving, unchecked] {
        encode(&bitmap, &mut bytes);
        // Only a full record with dozens of the longest candidacies has no room for the bitmaps.
        if !bitmap.is_empty() && bytes.len() <= MAX_PUBLISHED_BYTES {
            needed_len = bytes.len();
        }
    }
    bytes.truncate(needed_len);
    bytes
}

/// One bit for each service of a record, without trailing zero bytes.
#[derive(Default)]
struct Bitmap(Vec<u8>);

impl Bitmap {
    fn of(services: &Services, is_set: fn(&Service) -> bool) -> Self {
        let mut bytes = Vec::new();
        for (index, service) in services.values().enumerate() {
            if is_set(service) {
                bytes.resize(index / 8 + 1, 0);
                bytes[index / 8] |= 1 << (index % 8);
            }
        }
        Self(bytes)
    }

    fn has(&self, index: usize) -> bool {
        self.0.get(index / 8).is_some_and(|byte| byte & (1 << (index % 8)) != 0)
    }
}

/// Decodes and validates a record. Also returns the member's addresses, if the record has them.
fn record_from_bytes(bytes: &[u8]) -> Result<(Record, Option<Endpoints>), Malformed> {
    let (tags, rest) = decode_record::<Tags>(bytes)?;
    let (mut services, rest) = decode_record::<Vec<Service>>(rest)?;
    if bytes.len() - rest.len() > MAX_RECORD_BYTES {
        return Err(Malformed);
    }
    let mut record = Record::default().with_tags(tags);
    let mut additions = Additions::default();
    if !rest.is_empty() {
        let (candidacies, rest) = decode_record(rest)?;
        record.candidacies = check_candidacies(candidacies)?;
        additions = Additions::read(rest);
    }
    for (index, service) in services.iter_mut().enumerate() {
        service.outlives_node = additions.outliving.has(index);
        service.is_unchecked = additions.unchecked.has(index);
    }
    record.services = Services::from_sorted(services).ok_or(Malformed)?;
    record.check_fields().map_err(|_| Malformed)?;
    Ok((record, additions.endpoints))
}

/// The fields after the candidacies, which were added to the format later.
#[derive(Default)]
struct Additions {
    endpoints: Option<Endpoints>,
    outliving: Bitmap,
    unchecked: Bitmap,
}

impl Additions {
    /// Skips an invalid field instead of invalidating the record, because older nodes accept any
    /// bytes here, and all nodes must agree on which records are valid.
    fn read(bytes: &[u8]) -> Self {
        let Ok((endpoints, rest)) = decode_record::<Option<Endpoints>>(bytes) else {
            return Self::default();
        };
        let (outliving, rest) = decode_record(rest).unwrap_or_default();
        let (unchecked, _) = decode_record(rest).unwrap_or_default();
        Self {
            endpoints: endpoints.filter(Endpoints::are_usable),
            outliving: Bitmap(outliving),
            unchecked: Bitmap(unchecked),
        }
    }
}

fn check_candidacies(list: Vec<Candidacy>) -> Result<BTreeMap<Subject, Participant>, Malformed> {
    if list.len() > MAX_CANDIDACIES {
        return Err(Malformed);
    }
    let mut candidacies = BTreeMap::new();
    for Candidacy { subject, participant } in list {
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
