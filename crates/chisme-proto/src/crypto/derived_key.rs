//! The keys derived from a cookie, and the cipher that seals datagrams with them.
//!
//! The cipher is SIV (Rogaway and Shrimpton, "Deterministic Authenticated-Encryption", 2006,
//! section 4): the HMAC of a datagram is both its tag and the nonce of its encryption. So a sender
//! needs neither a counter nor randomness, which a restored virtual machine would repeat. See
//! protocol.md, "Encryption".

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use chacha20::cipher::{KeyIvInit, StreamCipher};
use chacha20::{XChaCha20, XNonce};
use hkdf::Hkdf;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::StretchedCookie;
use crate::ParseError;
use crate::types::numbered;
use crate::{ClusterName, Instant};

/// The length of a datagram's trailing authentication tag, a truncated HMAC-SHA-256.
pub(crate) const TAG_LEN: usize = 16;

/// The HKDF labels. SIV's proof needs its two keys to be independent.
const AUTHENTICATION_LABEL: &[u8] = b"chisme authentication key v2 ";
const ENCRYPTION_LABEL: &[u8] = b"chisme encryption key v2 ";

numbered! {
    /// What a node allows the holders of a key to do. Every key opens datagrams.
    pub enum KeyRole {
        /// The key that seals outgoing datagrams. Peers that hold it can change this node's keys.
        Primary = 0 "primary",
        /// A key that a member installed for a rotation. Peers that hold it can change this node's
        /// keys, so that an interrupted rotation can be completed.
        Next = 1 "next",
        /// An additional key, possibly an old one, that the node was configured to accept. Peers
        /// that hold it can gossip but cannot change keys. The key is dropped when it is removed
        /// from the configuration.
        Configured = 2 "configured",
        /// A key that has been replaced, perhaps because it leaked. Peers that hold it cannot
        /// change keys, but can still gossip until it is revoked or discarded.
        Retired = 3 "retired",
    }
}

/// The id of a key, as it appears in the header of a datagram. The id does not reveal the cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub(crate) u32);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl FromStr for KeyId {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        // Check the digits too, because `from_str_radix` also accepts a leading `+`.
        let is_plain = text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        match u32::from_str_radix(text, 16) {
            Ok(id) if is_plain => Ok(Self(id)),
            _ => Err(ParseError(
                "invalid key id: expected 8 hexadecimal digits, such as 8157f998".to_owned(),
            )),
        }
    }
}

/// The authentication key and the encryption key of one cookie. Clones share the key material.
#[derive(Clone)]
pub(crate) struct Key {
    pub(crate) id: KeyId,
    /// The secret this key was derived from, kept so that it can be sent to members that lack it.
    pub(crate) cookie: StretchedCookie,
    /// The HMAC's state after its key.
    mac: Arc<Hmac<Sha256>>,
    /// The XChaCha20 key.
    encryption: Arc<Zeroizing<[u8; 32]>>,
    pub(super) role: KeyRole,
    pub(super) last_used: Option<Instant>,
}

/// Derives `N` bytes that are bound to `label` and the cluster name.
fn expand<const N: usize>(
    secret: &Hkdf<Sha256>,
    label: &[u8],
    cluster: &ClusterName,
) -> Zeroizing<[u8; N]> {
    let mut derived = Zeroizing::new([0; N]);
    let info = [label, cluster.as_str().as_bytes()];
    secret.expand_multi_info(&info, derived.as_mut()).expect("a key is within HKDF's limit");
    derived
}

impl Key {
    pub(super) fn derive(cookie: &StretchedCookie, cluster: &ClusterName, role: KeyRole) -> Self {
        let secret = Hkdf::<Sha256>::new(None, cookie.expose_secret());
        let key_and_id = expand::<36>(&secret, AUTHENTICATION_LABEL, cluster);
        let (key, id) = key_and_id.split_last_chunk().expect("four bytes follow the key");
        Self {
            id: KeyId(u32::from_be_bytes(*id)),
            cookie: cookie.clone(),
            mac: Arc::new(Hmac::new_from_slice(key).expect("HMAC takes keys of any length")),
            encryption: Arc::new(expand(&secret, ENCRYPTION_LABEL, cluster)),
            role,
            last_used: None,
        }
    }

    /// Returns the tag of `bytes`, and encrypts all but their first `HEADER_LEN` in place.
    ///
    /// The header's length is a constant, because the tag does not cover it.
    pub(crate) fn encrypt<const HEADER_LEN: usize>(&self, bytes: &mut [u8]) -> [u8; TAG_LEN] {
        let tag = self.tag(bytes);
        self.apply_key_stream(&tag, &mut bytes[HEADER_LEN..]);
        tag
    }

    /// Reverses [`encrypt`](Self::encrypt), and checks the tag in constant time. If this returns
    /// `false`, the caller must not read `bytes`.
    #[must_use]
    pub(crate) fn decrypt<const HEADER_LEN: usize>(
        &self,
        bytes: &mut [u8],
        tag: &[u8; TAG_LEN],
    ) -> bool {
        self.apply_key_stream(tag, &mut bytes[HEADER_LEN..]);
        self.tag(bytes).ct_eq(tag).into()
    }

    /// Returns the truncated HMAC of `bytes`.
    pub(crate) fn tag(&self, bytes: &[u8]) -> [u8; TAG_LEN] {
        let full = Hmac::clone(&self.mac).chain_update(bytes).finalize().into_bytes();
        full[..TAG_LEN].try_into().expect("SHA-256 has 32 bytes")
    }

    fn apply_key_stream(&self, tag: &[u8; TAG_LEN], body: &mut [u8]) {
        let mut nonce = XNonce::default();
        nonce[..TAG_LEN].copy_from_slice(tag);
        XChaCha20::new((&**self.encryption).into(), &nonce).apply_keystream(body);
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({:08x})", self.id.0)
    }
}
