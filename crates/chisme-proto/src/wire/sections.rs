//! The sections inside the envelope: sender, body, digest, revoked keys and padding. See
//! protocol.md, "Sections".

use super::codec::Encode;
use super::{Body, Kind, Malformed, decode_all, encode, encoded_len, envelope};
use crate::crypto::TAG_LEN;
use crate::types::{Flags, Incarnation};
use crate::{Endpoints, KeyId, NodeName};

/// Section type codes.
mod tag {
    pub(super) const SENDER: u8 = 1;
    pub(super) const BODY: u8 = 2;
    pub(super) const DIGEST: u8 = 3;
    pub(super) const PADDING: u8 = 4;
    pub(super) const REVOKED: u8 = 5;
}

/// The size of a section header: a type byte and a two-byte length.
pub(crate) const SECTION_HEADER_LEN: usize = 3;

/// The extra capacity to reserve when appending a pre-encoded body. It covers the body's section
/// header, a digest section and the authentication tag.
const PACKET_OVERHEAD: usize = 2 * SECTION_HEADER_LEN + 9 + TAG_LEN;

/// The sender of a datagram. Its session is in the envelope.
#[derive(Clone, Debug, PartialEq, Eq, bincode::Encode, bincode::BorrowDecode)]
#[bincode(crate = "crate::wire::codec")]
pub(crate) struct Sender {
    pub(crate) name: NodeName,
    pub(crate) endpoints: Endpoints,
    /// The sender's current incarnation.
    pub(crate) incarnation: Incarnation,
    pub(crate) flags: Flags,
}

impl Body<'_> {
    /// Appends the Sender and Body sections to a buffer from `envelope::start`.
    pub(crate) fn append_to(&self, sender: &Sender, datagram: &mut Vec<u8>) {
        if !self.kind().is_anonymous() {
            section(tag::SENDER, datagram, |out| encode(sender, out));
        }
        section(tag::BODY, datagram, |out| {
            if let Self::Swim(bytes) | Self::Updates(bytes) = self {
                out.reserve(bytes.len() + PACKET_OVERHEAD);
            }
            self.encode(out);
        });
    }
}

/// Appends this node's anti-entropy digest, if it fits.
pub(crate) fn attach_digest(digest: u64, datagram: &mut Vec<u8>) {
    attach(tag::DIGEST, &digest, datagram);
}

/// Appends the ids of this node's revoked keys, if there are any and they fit.
pub(crate) fn attach_revoked(keys: &[KeyId], datagram: &mut Vec<u8>) {
    if !keys.is_empty() {
        attach(tag::REVOKED, &keys.to_vec(), datagram);
    }
}

fn attach(tag: u8, content: &impl Encode, datagram: &mut Vec<u8>) {
    let len = SECTION_HEADER_LEN + encoded_len(content);
    if datagram.len() + len <= envelope::HEADER_LEN + envelope::MAX_BODY {
        section(tag, datagram, |out| encode(content, out));
    }
}

/// Appends a padding section so that the sealed datagram is at least `total` bytes long.
pub(crate) fn pad_to(total: usize, datagram: &mut Vec<u8>) {
    let end = total - TAG_LEN;
    if datagram.len() < end {
        section(tag::PADDING, datagram, |out| out.resize(end.max(out.len()), 0));
    }
}

fn section(tag: u8, datagram: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let payload = datagram.len() + SECTION_HEADER_LEN;
    datagram.extend_from_slice(&[tag, 0, 0]);
    write(datagram);
    let len = u16::try_from(datagram.len() - payload).expect("a datagram is far below 64 KiB");
    datagram[payload - 2..payload].copy_from_slice(&len.to_be_bytes());
}

/// The parsed sections of a datagram.
#[derive(Debug)]
pub(crate) struct Parsed<'a> {
    pub(crate) sender: Sender,
    pub(crate) body: Body<'a>,
    /// The sender's anti-entropy digest, if attached.
    pub(crate) digest: Option<u64>,
    /// The keys that the sender has revoked.
    pub(crate) revoked: Vec<KeyId>,
    /// The number of unrecognized sections that were skipped.
    pub(crate) unknown_sections: u32,
}

/// Parses a datagram's sections. Known sections other than padding may appear only once.
pub(crate) fn parse<'a>(kind: Kind, datagram: &'a [u8]) -> Result<Parsed<'a>, Malformed> {
    debug_assert!(datagram.len() <= envelope::MAX_DATAGRAM, "the envelope checks the length");
    let mut sender = None;
    let mut body = None;
    let mut digest = None;
    let mut revoked = None;
    let mut unknown_sections = 0;
    let mut rest = datagram;
    while !rest.is_empty() {
        let (tag, payload) = next_section(&mut rest)?;
        match tag {
            tag::SENDER => put(&mut sender, decode_all(payload)?)?,
            tag::BODY => put(&mut body, Body::parse(kind, payload)?)?,
            tag::DIGEST => put(&mut digest, decode_all(payload)?)?,
            tag::REVOKED => put(&mut revoked, decode_all(payload)?)?,
            tag::PADDING => {}
            _ => unknown_sections += 1,
        }
    }
    Ok(Parsed {
        sender: sender.ok_or(Malformed)?,
        body: body.ok_or(Malformed)?,
        digest,
        revoked: revoked.unwrap_or_default(),
        unknown_sections,
    })
}

/// Parses the body of a datagram that has no Sender section. Other sections are skipped.
pub(crate) fn parse_anonymous(kind: Kind, mut datagram: &[u8]) -> Result<Body<'_>, Malformed> {
    let mut body = None;
    while !datagram.is_empty() {
        if let (tag::BODY, payload) = next_section(&mut datagram)? {
            put(&mut body, Body::parse(kind, payload)?)?;
        }
    }
    body.ok_or(Malformed)
}

/// Removes the first section from `rest`, and returns its type and payload.
fn next_section<'a>(rest: &mut &'a [u8]) -> Result<(u8, &'a [u8]), Malformed> {
    let (&[tag, high, low], after) = rest.split_first_chunk().ok_or(Malformed)?;
    let len = usize::from(u16::from_be_bytes([high, low]));
    let (payload, after) = after.split_at_checked(len).ok_or(Malformed)?;
    *rest = after;
    Ok((tag, payload))
}

/// Stores a section's value, failing if the section is a duplicate.
fn put<T>(slot: &mut Option<T>, value: T) -> Result<(), Malformed> {
    if slot.is_some() {
        return Err(Malformed);
    }
    *slot = Some(value);
    Ok(())
}

/// The maximum size of a list's length prefix.
const COUNT_LEN: usize = 3;

/// Splits `elements` into chunks that each fit in `room` bytes, including the length prefix. An
/// oversized element, such as one with a very long name, gets a chunk of its own.
pub(crate) fn pack<T: Encode>(mut elements: &[T], room: usize) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let mut len = COUNT_LEN + encoded_len(elements.first()?);
        let mut count = 1;
        while let Some(next) = elements.get(count) {
            len += encoded_len(next);
            if len > room {
                break;
            }
            count += 1;
        }
        let (list, rest) = elements.split_at(count);
        elements = rest;
        Some(list)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_filled_up_to_the_size_limit() {
        // Each string is encoded with a one-byte length prefix.
        let texts =
            ["aaaa", "bbbb", "cccc", "a text that exceeds the room", "dd"].map(String::from);
        let lengths: Vec<usize> = pack(&texts, COUNT_LEN + 10).map(<[String]>::len).collect();
        assert_eq!(lengths, [2, 1, 1, 1]);
        assert_eq!(pack::<String>(&[], 100).count(), 0);
    }
}
