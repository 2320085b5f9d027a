//! The preference for nearby instances.

use std::sync::Arc;

use super::member::Member;

/// The preference key that matches all members on the same host, even if they lack a `node` tag.
const NODE_KEY: &str = "node";

/// Determines which members are nearby, by comparing their tags with a reference member's. The
/// default has no preference.
///
/// [`Builder::prefer`](crate::Builder::prefer) sets the preference of a node, and
/// [`Snapshot::preference`](crate::Snapshot::preference) returns it.
#[derive(Clone, Debug, Default)]
pub struct Preference {
    origin: Option<Member>,
    keys: Arc<[String]>,
}

impl Preference {
    /// Prefers members that have the same value as `origin` for one of these tags, nearest first,
    /// such as `["node", "zone", "region"]`. The key `node` also matches the same host.
    pub fn near(origin: &Member, keys: impl Into<Arc<[String]>>) -> Self {
        Self { origin: Some(origin.clone()), keys: keys.into() }
    }

    /// Returns the tag keys, nearest first.
    pub fn keys(&self) -> &[String] {
        &self.keys
    }

    /// Returns the position of the first key that matches, or the number of keys if none does.
    #[inline]
    pub fn distance(&self, member: &Member) -> usize {
        let Some(origin) = &self.origin else { return 0 };
        let position = self.keys.iter().position(|key| matches(key, origin, member));
        position.unwrap_or(self.keys.len())
    }
}

fn matches(key: &str, origin: &Member, member: &Member) -> bool {
    let shares_host = member.is_on_this_host && origin.is_on_this_host;
    if key == NODE_KEY && (shares_host || member.name == origin.name) {
        return true;
    }
    match origin.record.tags.get(key) {
        None | Some("") => false,
        value => member.record.tags.get(key) == value,
    }
}
