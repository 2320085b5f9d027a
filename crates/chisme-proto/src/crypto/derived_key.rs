//! A key derived from a cookie, which authenticates datagrams and can encrypt them.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::{hkdf, hmac};
use subtle::ConstantTimeEq;
use zeroize::{Zeroize, Zeroizing};

use super::StretchedCookie;
use crate::ParseError;
use crate::types::numbered;
use crate::{ClusterName, Instant};

/// The length of a datagram's trailing authentication tag (truncated HMAC-SHA-256, or Poly1305).
pub(crate) const TAG_LEN: usize = 16;

/// The length of an XChaCha20-Poly1305 nonce. A nonce must never be reused with the same key.
pub(crate) const NONCE_LEN: usize = 24;

const HKDF_INFO: &[u8] = b"chisme datagram key v1 ";
const HKDF_INFO_ENCRYPTION: &[u8] = b"chisme encryption key v1 ";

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
        /// change keys, but can still gossip until it is revoked.
        Retired = 3 "retired",
    }
}

/// The id of a key, as it appears in the header of unencrypted datagrams. The id does not reveal
/// the cookie.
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

/// A datagram key with precomputed HMAC state. Clones share the key material.
#[derive(Clone)]
pub(crate) struct Key {
    pub(crate) id: KeyId,
    /// The id that identifies this key in the header of encrypted datagrams.
    pub(crate) encrypted_id: KeyId,
    /// The secret this key was derived from, kept so that it can be sent to members that lack it.
    pub(crate) cookie: StretchedCookie,
    /// The HMAC key. Note that `ring` does not zeroize it on drop.
    mac: Arc<hmac::Key>,
    /// The XChaCha20-Poly1305 key.
    encryption: Arc<Zeroizing<[u8; 32]>>,
    pub(super) role: KeyRole,
    pub(super) last_used: Option<Instant>,
}

/// The HKDF output length: a 32-byte key followed by a 4-byte id.
const KEY_AND_ID: usize = 36;

/// Requests [`KEY_AND_ID`] bytes of output from HKDF.
struct KeyAndId;

impl hkdf::KeyType for KeyAndId {
    fn len(&self) -> usize {
        KEY_AND_ID
    }
}

/// Derives a key and its id, bound to `purpose` and the cluster name.
fn expand(
    secret: &hkdf::Prk,
    purpose: &[u8],
    cluster: &ClusterName,
) -> (Zeroizing<[u8; 32]>, KeyId) {
    let mut derived = Zeroizing::new([0; KEY_AND_ID]);
    let info = [purpose, cluster.as_str().as_bytes()];
    secret
        .expand(&info, KeyAndId)
        .and_then(|bytes| bytes.fill(derived.as_mut()))
        .expect("36 bytes are within what HKDF can give");
    let mut key = Zeroizing::new([0; 32]);
    key.copy_from_slice(&derived[..32]);
    let id = derived[32..].try_into().expect("four bytes are left");
    (key, KeyId(u32::from_be_bytes(id)))
}

impl Key {
    pub(super) fn derive(cookie: &StretchedCookie, cluster: &ClusterName, role: KeyRole) -> Self {
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, &[]).extract(cookie.expose_secret());
        let (key, id) = expand(&secret, HKDF_INFO, cluster);
        let (encryption, encrypted_id) = expand(&secret, HKDF_INFO_ENCRYPTION, cluster);
        Self {
            id,
            encrypted_id,
            cookie: cookie.clone(),
            mac: Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &*key)),
            encryption: Arc::new(encryption),
            role,
            last_used: None,
        }
    }

    pub(super) fn has_id(&self, id: KeyId) -> bool {
        self.id == id || self.encrypted_id == id
    }

    /// Encrypts `body` in place and returns a tag that authenticates both `header` and `body`.
    pub(crate) fn encrypt(
        &self,
        nonce: [u8; NONCE_LEN],
        header: &[u8],
        body: &mut [u8],
    ) -> [u8; TAG_LEN] {
        let (key, nonce) = self.cipher(nonce);
        let tag = key.seal_in_place_separate_tag(nonce, Aad::from(header), body);
        let tag = tag.expect("a datagram is shorter than the cipher allows");
        tag.as_ref().try_into().expect("Poly1305 has 16 bytes")
    }

    /// Decrypts `body` in place. Returns `false` if authentication fails.
    pub(crate) fn decrypt(
        &self,
        nonce: [u8; NONCE_LEN],
        header: &[u8],
        body: &mut [u8],
        tag: &[u8; TAG_LEN],
    ) -> bool {
        let (key, nonce) = self.cipher(nonce);
        key.open_in_place_separate_tag(nonce, Aad::from(header), (*tag).into(), body, 0..).is_ok()
    }

    /// Derives the ChaCha20-Poly1305 subkey and nonce from an XChaCha20-Poly1305 nonce.
    ///
    /// The `chacha20poly1305` crate implements the whole construction, but is five times slower on
    /// short datagrams.
    fn cipher(&self, nonce: [u8; NONCE_LEN]) -> (LessSafeKey, Nonce) {
        let (first, last) = nonce.split_at(16);
        let first = first.try_into().expect("16 bytes");
        let mut key = chacha20::hchacha::<chacha20::R20>((&**self.encryption).into(), first);
        let cipher = UnboundKey::new(&CHACHA20_POLY1305, &key).expect("32 bytes");
        key.zeroize();
        let mut nonce = [0; 12];
        nonce[4..].copy_from_slice(last);
        (LessSafeKey::new(cipher), Nonce::assume_unique_for_key(nonce))
    }

    /// Returns the truncated HMAC of `bytes`.
    pub(crate) fn tag(&self, bytes: &[u8]) -> [u8; TAG_LEN] {
        let full = hmac::sign(&self.mac, bytes);
        full.as_ref()[..TAG_LEN].try_into().expect("SHA-256 has 32 bytes")
    }

    /// Checks in constant time that `tag` authenticates `bytes`.
    pub(crate) fn verify(&self, bytes: &[u8], tag: &[u8; TAG_LEN]) -> bool {
        self.tag(bytes).ct_eq(tag).into()
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({:08x})", self.id.0)
    }
}
