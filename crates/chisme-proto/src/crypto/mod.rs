//! Secrets and cryptography: from the shared cookie to the keys that authenticate and encrypt
//! datagrams.

mod cookie;
mod cookie_mistakes;
mod derived_key;
mod keyring;

pub use cookie::{Cookie, StretchedCookie};
pub(crate) use derived_key::{Key, TAG_LEN};
pub use derived_key::{KeyId, KeyRole};
pub use keyring::{KeyReport, KeyRing, KeyStatus, MAX_ACCEPTED_KEYS, MAX_KEPT_KEYS};
