//! The requests and responses of key rotation.

use chisme::MemberKeys;
use serde::{Deserialize, Serialize};

use super::cookie_text::CookieText;

/// The request to accept the key of another cookie, for all members.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewKey {
    /// The cookie. Without it, the agent makes a random one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cookie: Option<CookieText>,
}

/// How members use a key from now on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "lowercase")]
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
pub(crate) struct AddedKey {
    /// The id of the key.
    pub(crate) key: String,
    /// All members, the agent included.
    pub(crate) members: Vec<MemberKeysRow>,
}

/// The keys of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberKeysRow {
    /// Its name.
    pub(crate) name: String,
    /// The ids of the keys that open its datagrams, the one that seals first. None if it has not answered.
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
