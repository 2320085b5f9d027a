//! The encoding of a pub/sub message: a one-byte topic length, the topic, and the data.

use super::Malformed;
use crate::MAX_TOPIC_BYTES;

/// Encodes a message. The caller must have checked the topic length.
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
