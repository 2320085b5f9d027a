//! The envelope of every datagram: a fixed header, a body of sections, and a tag over both. The
//! body may be encrypted.
//!
//! This module handles keys and byte offsets, and does not interpret the body. See protocol.md,
//! "Datagrams".

use crate::crypto::{Key, KeyId, KeyRing, NONCE_LEN, TAG_LEN};
use crate::{Rejection, Session};

/// The maximum datagram size, in bytes of UDP payload. It fits the minimum IPv6 MTU: 1,280 bytes
/// less 48 bytes of headers.
pub const MAX_DATAGRAM: usize = 1_232;

/// The smallest size that MTU discovery falls back to. Every path is assumed to support it.
pub(crate) const MIN_DATAGRAM: usize = 750;

/// The size of the fixed header, in bytes.
pub(crate) const HEADER_LEN: usize = 30;

/// The envelope overhead of an unencrypted datagram, in bytes.
pub(crate) const OVERHEAD: usize = HEADER_LEN + TAG_LEN;

/// The size of the salt that precedes an encrypted body.
const SALT_LEN: usize = 8;

/// The maximum number of bytes that sealing adds to a datagram.
pub(crate) const MAX_SEAL_LEN: usize = TAG_LEN + SALT_LEN;

/// The maximum body size. It always leaves room for the salt, so it is the same with and without
/// encryption.
pub(crate) const MAX_BODY: usize = MAX_DATAGRAM - OVERHEAD - SALT_LEN;

/// A random per-process value that keeps nonces unique even if two processes have the same session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Salt(pub(crate) [u8; SALT_LEN]);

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

/// Fills in the header of a buffer from [`start`] and appends the authentication tag. Encrypts the
/// body if `salt` is given.
pub(crate) fn seal(key: &Key, salt: Option<Salt>, header: &Header, datagram: &mut Vec<u8>) {
    let id = if salt.is_some() { key.encrypted_id } else { key.id };
    datagram[0] = header.version;
    datagram[1] = header.kind;
    datagram[2..6].copy_from_slice(&id.0.to_be_bytes());
    datagram[6..14].copy_from_slice(&header.sender.to_u64().to_be_bytes());
    datagram[14..22].copy_from_slice(&header.receiver.to_u64().to_be_bytes());
    datagram[22..30].copy_from_slice(&header.sequence.0.to_be_bytes());
    let tag = if let Some(salt) = salt {
        datagram.splice(HEADER_LEN..HEADER_LEN, salt.0);
        let (front, body) = datagram.split_at_mut(HEADER_LEN + SALT_LEN);
        key.encrypt(nonce(front), front, body)
    } else {
        key.tag(datagram)
    };
    datagram.extend_from_slice(&tag);
    debug_assert!(datagram.len() <= MAX_DATAGRAM, "a body longer than allowed");
}

/// Returns the nonce of an encrypted datagram: the salt, the session of the sender, and the
/// sequence number.
fn nonce(front: &[u8]) -> [u8; NONCE_LEN] {
    let parts = [&front[HEADER_LEN..HEADER_LEN + SALT_LEN], &front[6..14], &front[22..30]];
    parts.concat().try_into().expect("three times 8 bytes")
}

/// An authenticated datagram.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Opened<'a> {
    pub(crate) header: Header,
    /// The unparsed sections.
    pub(crate) body: &'a [u8],
    /// The key that sealed the datagram.
    pub(crate) key: KeyId,
    pub(crate) is_encrypted: bool,
}

/// Reads the key id from a datagram's header, without authenticating it.
pub(crate) fn key_id(datagram: &[u8]) -> Result<KeyId, Rejection> {
    if datagram.len() > MAX_DATAGRAM {
        return Err(Rejection::TooLarge);
    }
    let (authenticated, _) = datagram.split_last_chunk::<TAG_LEN>().ok_or(Rejection::Malformed)?;
    let (header, _) =
        authenticated.split_first_chunk::<HEADER_LEN>().ok_or(Rejection::Malformed)?;
    Ok(KeyId(u32::from_be_bytes(at(header, 2))))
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

/// Authenticates a datagram with `key`. An encrypted body is decrypted into `plain`.
pub(crate) fn open_with<'a>(
    key: &Key,
    datagram: &'a [u8],
    plain: &'a mut Vec<u8>,
) -> Result<Opened<'a>, Rejection> {
    let is_encrypted = key_id(datagram)? == key.encrypted_id;
    let (authenticated, tag) =
        datagram.split_last_chunk::<TAG_LEN>().ok_or(Rejection::Malformed)?;
    let (header, body) =
        authenticated.split_first_chunk::<HEADER_LEN>().ok_or(Rejection::Malformed)?;
    let body = if is_encrypted {
        let split = authenticated.split_at_checked(HEADER_LEN + SALT_LEN);
        let (front, encrypted) = split.ok_or(Rejection::Malformed)?;
        plain.clear();
        plain.extend_from_slice(encrypted);
        if !key.decrypt(nonce(front), front, plain, tag) {
            return Err(Rejection::BadTag);
        }
        plain
    } else if key.verify(authenticated, tag) {
        body
    } else {
        return Err(Rejection::BadTag);
    };
    let header = Header {
        version: header[0],
        kind: header[1],
        sender: Session::from_u64(u64::from_be_bytes(at(header, 6))),
        receiver: Session::from_u64(u64::from_be_bytes(at(header, 14))),
        sequence: Sequence(u64::from_be_bytes(at(header, 22))),
    };
    Ok(Opened { header, body, key: key.id, is_encrypted })
}

/// Returns `N` bytes of the header, starting at `offset`.
fn at<const N: usize>(header: &[u8; HEADER_LEN], offset: usize) -> [u8; N] {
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

    fn sealed(salt: Option<Salt>, body: &[u8]) -> Vec<u8> {
        let header = Header {
            version: 1,
            kind: 7,
            sender: Session::from_u64(0x0102_0304_0506_0708),
            receiver: Session::from_u64(9),
            sequence: Sequence(3),
        };
        let mut datagram = start();
        datagram.extend_from_slice(body);
        seal(ring().primary(), salt, &header, &mut datagram);
        datagram
    }

    /// Returns a plaintext and an encrypted datagram with the same body.
    fn both() -> [Vec<u8>; 2] {
        [None, Some(Salt([7; 8]))].map(|salt| sealed(salt, b"body"))
    }

    #[test]
    fn each_node_opens_plain_and_encrypted_datagrams() {
        for datagram in both() {
            let mut plain = Vec::new();
            let opened = open(&ring(), &datagram, &mut plain).expect("authentic");
            let header = opened.header;
            assert_eq!((header.version, header.kind, header.sequence), (1, 7, Sequence(3)));
            assert_eq!(header.sender, Session::from_u64(0x0102_0304_0506_0708));
            assert_eq!((opened.body, opened.key), (&b"body"[..], ring().id()));
        }
    }

    #[test]
    fn encrypted_datagram_hides_its_body_and_is_8_bytes_longer() {
        let [plain, encrypted] = both();
        assert_eq!((plain.len(), encrypted.len()), (OVERHEAD + 4, OVERHEAD + 12));
        let has_body = |datagram: &[u8]| datagram.windows(4).any(|bytes| bytes == b"body");
        assert!(has_body(&plain) && !has_body(&encrypted));
    }

    #[test]
    fn corrupted_and_truncated_datagrams_are_rejected() {
        let mut plain = Vec::new();
        for datagram in both() {
            for bit in 0..datagram.len() * 8 {
                let mut flipped = datagram.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert!(open(&ring(), &flipped, &mut plain).is_err(), "bit {bit}");
            }
            for len in 0..datagram.len() {
                assert!(open(&ring(), &datagram[..len], &mut plain).is_err(), "{len} bytes");
            }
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
