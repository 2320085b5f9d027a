//! Zero-downtime key rotation: replaces the cookie of a running cluster. See [`Keys`].

pub use chisme_proto::{KeyId, KeyReport, KeyRole, MAX_ACCEPTED_KEYS, MemberKeys, ParseKeyIdError};

pub use crate::cluster::keys::{KeyError, Keys};
pub use crate::view::status::KeyUse;
