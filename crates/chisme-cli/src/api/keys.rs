//! Request and response types for key rotation.

use std::time::Duration;

use chisme::keyring::MemberKeys;
use serde::{Deserialize, Serialize};

use super::cookie_text::CookieText;

/// How long a member that has gone still holds up a change of keys, since it may be restarting.
pub(crate) const RESTART_TIME: Duration = Duration::from_secs(60);

/// A request to install the key of a new cookie on all members.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct NewKey {
    /// The cookie. If absent, the agent generates a random cookie.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, nullable = false))]
    pub(crate) cookie: Option<CookieText>,
}

/// A key rotation step: `accept` (allow the key for incoming traffic), `seal` (also use it for
/// outgoing traffic), or `only` (also reject all other keys).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) enum KeyStep {
    /// Members accept the key.
    Accept,
    /// Members send with the key.
    Seal,
    /// Members send with the key, and reject all other keys.
    Only,
}

/// The key of a new cookie, and the current keys of each member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct AddedKey {
    /// The key ID: 8 hexadecimal digits.
    pub(crate) key: String,
    /// All members, including the agent.
    pub(crate) members: Vec<MemberKeysRow>,
}

/// The keys of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = MemberKeys))]
pub(crate) struct MemberKeysRow {
    /// The member's name.
    pub(crate) name: String,
    /// The IDs of the keys that the member accepts, primary key first. Null if the member did not
    /// respond.
    #[cfg_attr(test, schema(required))]
    pub(crate) keys: Option<Vec<String>>,
    /// Whether the member will still have its primary cookie after a restart.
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
