//! Zero-downtime key rotation: replaces the cookie of a running cluster. See [`Keyring`].

pub use chisme_proto::{KeyId, KeyReport, MemberKeys};

pub use crate::cluster::keyring::Keyring;
