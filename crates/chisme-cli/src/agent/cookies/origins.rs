//! Where the agent's cookies and seeds came from, and which of its keys are a problem.

use std::collections::BTreeMap;

use chisme::Cluster;
use chisme::internal::{ClusterExt, Status};
use chisme::keyring::KeyId;

use super::state::CookieState;
use crate::config::seed_setting::SeedSetting;
use crate::config::settings::Settings;

/// Describes where the cookie and seed settings came from, for the status report.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origins {
    /// A description of where the cookie came from. It never contains the cookie itself.
    pub(crate) cookie: String,
    /// The key of that cookie.
    configured_key: Option<KeyId>,
    /// The origin of each key's cookie.
    pub(crate) keys: BTreeMap<KeyId, KeyOrigin>,
    pub(crate) seeds: String,
    /// Whether the seed is the built-in one, because the user has named none.
    pub(crate) is_seed_default: bool,
}

/// Describes the cookie that a key is derived from.
#[derive(Clone, Debug)]
pub(crate) struct KeyOrigin {
    /// A description of where the cookie came from. It never contains the cookie itself.
    cookie: String,
    /// Whether the source has since stopped providing this cookie.
    is_replaced: bool,
}

impl Origins {
    /// Collects the origins of the current settings and cookies. `before` supplies the origins of
    /// older keys that the node still accepts.
    pub(crate) async fn of(
        settings: &Settings,
        cookies: &CookieState,
        cluster: &Cluster,
        before: &BTreeMap<KeyId, KeyOrigin>,
    ) -> Self {
        let mut keys = BTreeMap::new();
        let in_use = cluster.status().await.map(|status| status.keys).unwrap_or_default();
        for key in in_use {
            if let Some(origin) = before.get(&key.id) {
                keys.insert(key.id, KeyOrigin { is_replaced: true, ..origin.clone() });
            }
        }
        let mut configured_key = None;
        for found in cookies.others().chain([&cookies.primary]) {
            let key = cluster.keyring().id_of(found.cookie.clone()).await;
            if *found == cookies.primary {
                configured_key = Some(key);
            }
            keys.insert(key, KeyOrigin { cookie: found.origin.clone(), is_replaced: false });
        }
        Self {
            cookie: cookies.primary.origin.clone(),
            configured_key,
            keys,
            seeds: settings.sources.origin("connect").to_string(),
            is_seed_default: settings.seeds.contains(&SeedSetting::Default),
        }
    }

    /// Returns a problem description if a rotation has left the current cookie only in memory.
    pub(crate) fn unsaved_cookie(&self, status: &Status) -> Option<String> {
        let current = status.keys.iter().find(|key| key.seals)?.id;
        // The node knows of a save at once, whereas `configured_key` follows when the file is read.
        if self.configured_key? == current || status.node.saved_key == Some(current) {
            return None;
        }
        Some(format!(
            "the rotated cookie is not saved, so a restart would lock this agent out: put the cluster's new cookie into {}",
            self.cookie
        ))
    }

    /// Describes where a key's cookie came from.
    pub(crate) fn of_key(&self, key: &KeyId) -> String {
        match self.keys.get(key) {
            None => "a cookie received from a member".to_owned(),
            Some(KeyOrigin { cookie, is_replaced: true }) => format!("an earlier {cookie}"),
            Some(KeyOrigin { cookie, is_replaced: false }) => cookie.clone(),
        }
    }
}
