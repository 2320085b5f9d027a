//! The envelope of every datagram: a fixed header, an encrypted body of sections, and a tag over
//! both.
//!
//! This module handles keys and byte offsets, and does not interpret the body. See protocol.md,
//! "Datagrams".

use crate::crypto::{Key, KeyId, KeyRing, TAG_LEN};
use crate::{Rejection, Session};

/// The maximum datagram size, in bytes of UDP payload. It fits the minimum IPv6 MTU: 1,280 bytes
/// less 48 bytes of headers.
pub const MAX_DATAGRAM: usize = 1_232;

/// The smallest size that MTU discovery falls back to. Every path is assumed to support it.
pub(crate) const MIN_DATAGRAM: usize = 750;

/// The size of the fixed header, in bytes.
pub(crate) const HEADER_LEN: usize = 30;

/// The envelope overhead of a datagram, in bytes.
pub(crate) const OVERHEAD: usize = HEADER_LEN + TAG_LEN;

/// The maximum body size, in bytes.
pub(crate) const MAX_BODY: usize = MAX_DATAGRAM - OVERHEAD;

/// A datagram's sequence number. It starts at 1 for each process and isn't reset by a new session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sequence(pub(crate) u64);

/// The header of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) version: u8,
    pub(crate) kind: u8,
    pub(crate) sender: Session,
    /// The receiver's session, or [`Session::NONE`] in a Hello.
    pub(crate) receiver: Session,
    pub(crate) sequence: Sequence,
}

/// Returns a buffer with space reserved for the header, ready for the body to be appended.
pub(crate) fn start() -> Vec<u8> {
    let mut datagram = Vec::with_capacity(256);
    datagram.resize(HEADER_LEN, 0);
    datagram
}

/// Fills in the header of a buffer from [`start`], encrypts the body, and appends the tag.
pub(crate) fn seal(key: &Key, header: &Header, datagram: &mut Vec<u8>) {
    datagram[0] = header.version;
    datagram[1] = header.kind;
    datagram[2..6].copy_from_slice(&key.id.0.to_be_bytes());
    datagram[6..14].copy_from_slice(&header.sender.to_u64().to_be_bytes());
    datagram[14..22].copy_from_slice(&header.receiver.to_u64().to_be_bytes());
    datagram[22..30].copy_from_slice(&header.sequence.0.to_be_bytes());
    let tag = key.encrypt::<HEADER_LEN>(datagram);
    datagram.extend_from_slice(&tag);
    debug_assert!(datagram.len() <= MAX_DATAGRAM, "a body longer than allowed");
}

/// An authenticated datagram.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Opened<'a> {
    pub(crate) header: Header,
    /// The unparsed sections.
    pub(crate) body: &'a [u8],
    /// The key that sealed the datagram.
    pub(crate) key: KeyId,
}

/// Reads the key id from a datagram's header, without authenticating it.
pub(crate) fn key_id(datagram: &[u8]) -> Result<KeyId, Rejection> {
    let (sealed, _) = split(datagram)?;
    Ok(KeyId(u32::from_be_bytes(at(sealed, 2))))
}

/// Checks a datagram's length, and separates the header and the body from the tag.
const fn split(datagram: &[u8]) -> Result<(&[u8], &[u8; TAG_LEN]), Rejection> {
    if datagram.len() > MAX_DATAGRAM {
        return Err(Rejection::TooLarge);
    }
    match datagram.split_last_chunk() {
        Some((sealed, tag)) if sealed.len() >= HEADER_LEN => Ok((sealed, tag)),
        _ => Err(Rejection::Malformed),
    }
}

/// Returns the kind that a datagram's header claims.
pub(crate) fn unauthenticated_kind(datagram: &[u8]) -> Option<u8> {
    datagram.get(1).copied()
}

/// Opens a datagram with the matching key from `ring`.
pub(crate) fn open<'a>(
    ring: &KeyRing,
    datagram: &'a [u8],
    plain: &'a mut Vec<u8>,
) -> Result<Opened<'a>, Rejection> {
    let key = ring.find(key_id(datagram)?).ok_or(Rejection::UnknownKey)?;
    open_with(key, datagram, plain)
}

/// Returns the plain body of a datagram that one of the keys has sealed, for tests and for tools
/// that inspect recorded traffic. A node does not need it.
///
/// # Errors
/// The reason for which a node with these keys would reject the envelope.
pub fn open_datagram(keys: &KeyRing, datagram: &[u8]) -> Result<Vec<u8>, Rejection> {
    Ok(open(keys, datagram, &mut Vec::new())?.body.to_vec())
}

/// Authenticates a datagram with `key`, and decrypts it into `plain`.
pub(crate) fn open_with<'a>(
    key: &Key,
    datagram: &'a [u8],
    plain: &'a mut Vec<u8>,
) -> Result<Opened<'a>, Rejection> {
    let (sealed, tag) = split(datagram)?;
    plain.clear();
    plain.extend_from_slice(sealed);
    if !key.decrypt::<HEADER_LEN>(plain, tag) {
        return Err(Rejection::BadTag);
    }
    let (header, body) = plain.split_at(HEADER_LEN);
    let header = Header {
        version: header[0],
        kind: header[1],
        sender: Session::from_u64(u64::from_be_bytes(at(header, 6))),
        receiver: Session::from_u64(u64::from_be_bytes(at(header, 14))),
        sequence: Sequence(u64::from_be_bytes(at(header, 22))),
    };
    Ok(Opened { header, body, key: key.id })
}

/// Returns `N` bytes of the header, starting at `offset`.
fn at<const N: usize>(header: &[u8], offset: usize) -> [u8; N] {
    header[offset..offset + N].try_into().expect("every field lies within the header")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClusterName, Cookie, StretchedCookie};

    fn ring() -> KeyRing {
        let cookie = Cookie::new(&"5a".repeat(32)).expect("valid");
        KeyRing::new(&StretchedCookie::stretch(&cookie), &ClusterName::default())
    }

    const HEADER: Header = Header {
        version: 2,
        kind: 7,
        sender: Session::from_u64(0x0102_0304_0506_0708),
        receiver: Session::from_u64(9),
        sequence: Sequence(3),
    };

    fn sealed(header: &Header, body: &[u8]) -> Vec<u8> {
        let mut datagram = start();
        datagram.extend_from_slice(body);
        seal(ring().primary(), header, &mut datagram);
        datagram
    }

    #[test]
    fn bodies_of_every_length_round_trip() {
        let mut plain = Vec::new();
        for len in 0..=MAX_BODY {
            let body = &vec![7; len];
            let datagram = sealed(&HEADER, body);
            assert_eq!(datagram.len(), len + 46);
            let expected = Opened { header: HEADER, body, key: ring().id() };
            assert_eq!(open(&ring(), &datagram, &mut plain), Ok(expected));
        }
    }

    /// A virtual machine that is restored from a snapshot repeats its headers.
    #[test]
    fn datagrams_that_differ_in_one_bit_share_no_key_stream() {
        let mut other_body = [0; 64];
        other_body[63] = 1;
        let other_header = Header { sequence: Sequence(2), ..HEADER };
        let streams = [(HEADER, [0; 64]), (HEADER, other_body), (other_header, [0; 64])]
            .map(|(header, body)| sealed(&header, &body)[HEADER_LEN..][..32].to_vec());
        assert!(streams[0] != streams[1] && streams[0] != streams[2], "{streams:?}");
        assert!(!streams.contains(&vec![0; 32]), "the body is encrypted");
    }

    #[test]
    fn corrupted_and_truncated_datagrams_are_rejected() {
        let mut plain = Vec::new();
        let datagram = sealed(&HEADER, b"body");
        for bit in 0..datagram.len() * 8 {
            let mut flipped = datagram.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(open(&ring(), &flipped, &mut plain).is_err(), "bit {bit}");
        }
        for len in 0..datagram.len() {
            assert!(open(&ring(), &datagram[..len], &mut plain).is_err(), "{len} bytes");
        }
    }

    #[test]
    fn lengths_are_checked_before_anything_else() {
        let refused = |len| open(&ring(), &vec![0; len], &mut Vec::new()).expect_err("zeros");
        assert_eq!(refused(0), Rejection::Malformed);
        assert_eq!(refused(OVERHEAD - 1), Rejection::Malformed);
        assert_eq!(refused(MAX_DATAGRAM + 1), Rejection::TooLarge);
        assert_eq!(refused(MAX_DATAGRAM), Rejection::UnknownKey);
    }
}
