//! The requests and responses of key rotation.

use chisme::keys::MemberKeys;
use serde::{Deserialize, Serialize};

use super::cookie_text::CookieText;

/// The request to accept the key of another cookie, for all members.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct NewKey {
    /// The cookie. Without it, the agent makes a random one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, nullable = false))]
    pub(crate) cookie: Option<CookieText>,
}

/// How members use a key from now on: they accept it, they seal with it, or they seal with it and reject all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) enum KeyStep {
    /// They accept it.
    Accept,
    /// They seal with it.
    Seal,
    /// They seal with it, and reject all others.
    Only,
}

/// The key of a new cookie, and the keys that the members have now.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct AddedKey {
    /// The id of the key: 8 hexadecimal digits.
    pub(crate) key: String,
    /// All members, the agent included.
    pub(crate) members: Vec<MemberKeysRow>,
}

/// The keys of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = MemberKeys))]
pub(crate) struct MemberKeysRow {
    /// Its name.
    pub(crate) name: String,
    /// The ids of the keys that open its datagrams, the one that seals first. Null if it has not answered.
    #[cfg_attr(test, schema(required))]
    pub(crate) keys: Option<Vec<String>>,
    /// Whether its next start finds the cookie with which it seals.
    pub(crate) saved: bool,
}

impl From<MemberKeys> for MemberKeysRow {
    fn from(member: MemberKeys) -> Self {
        let name = member.name.to_string();
        let Some(report) = member.report else { return Self { name, keys: None, saved: false } };
        let keys = report.keys.iter().map(ToString::to_string).collect();
        Self { name, keys: Some(keys), saved: report.saved }
    }
}
