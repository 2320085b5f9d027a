//! The shared state of a running agent, and its `status` report.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use chisme::internal::{ClusterExt, KeyUse};
use chisme::keyring::KeyId;
use chisme::{Cluster, MemberState, Stopped};
use chisme_proto::KeyRole;
use parking_lot::Mutex;

use super::candidacies::Candidacies;
use super::catalog::Catalog;
use super::cookies::state::CookieState;
use super::event_log::EventLog;
use super::message_log::MessageLog;
use super::metrics::Metrics;
use super::notices::{self, Notices};
use super::refusals::Refusals;
use super::registry::handle::Registry;
use super::reload_handle::ReloadHandle;
use super::token_file::TokenFile;
use super::watchers::Watchers;
use crate::api::health::Health;
use crate::api::status::{KeyRow, SeedRow, StatusReport};
use crate::config::cookie::save::CookieFile;
use crate::config::settings::Settings;

/// State shared between the components of a running agent.
pub(crate) struct AgentState {
    pub(crate) cluster: Cluster,
    pub(crate) cluster_name: String,
    pub(crate) started: Instant,
    /// The `--dns-ttl` setting.
    pub(crate) dns_ttl: Duration,
    /// The `--max-members` setting.
    pub(crate) max_members: usize,
    /// The cluster's services, as served by DNS and the API.
    pub(crate) catalog: Arc<Catalog>,
    /// The blocking queries that wait for a change of the catalog.
    pub(crate) watchers: Watchers,
    pub(crate) metrics: Metrics,
    /// The local node's tags, services and health checks.
    pub(crate) registry: Registry,
    /// Leader election candidacies held on behalf of client programs.
    pub(crate) candidacies: Candidacies,
    pub(crate) event_log: Arc<EventLog>,
    /// Recently received pub/sub messages.
    pub(crate) messages: Arc<MessageLog>,
    /// Operator notices for the status report.
    pub(crate) notices: Mutex<Notices>,
    /// Where the cookie and seed settings came from. Updated on reload.
    pub(crate) origins: Mutex<Origins>,
    /// The file to which a rotated cookie is saved.
    pub(crate) cookie_file: Arc<Mutex<CookieFile>>,
    /// Current problems with the cookie files, for the status report.
    pub(crate) cookie_problems: Mutex<Vec<String>>,
    pub(crate) reload: ReloadHandle,
    /// The `--http-token-file`, if configured.
    pub(crate) token_file: Option<TokenFile>,
    /// Recently refused API requests and DNS queries.
    pub(crate) refusals: Arc<Refusals>,
}

/// Describes where the cookie and seed settings came from, for the status report.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origins {
    /// A description of where the cookie came from. It never contains the cookie itself.
    pub(crate) cookie: String,
    /// The origin of each key's cookie.
    pub(crate) keys: BTreeMap<KeyId, KeyOrigin>,
    pub(crate) seeds: String,
}

/// Describes the cookie that a key is derived from.
#[derive(Clone, Debug)]
pub(crate) struct KeyOrigin {
    /// A description of where the cookie came from. It never contains the cookie itself.
    cookie: String,
    /// Whether the source has since stopped providing this cookie.
    is_replaced: bool,
    is_weak: bool,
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
        for found in cookies.others().chain([&cookies.primary]) {
            let key = cluster.keyring().id_of(found.cookie.clone()).await;
            let is_weak = found.cookie.is_weak();
            keys.insert(
                key,
                KeyOrigin { cookie: found.origin.clone(), is_replaced: false, is_weak },
            );
        }
        Self {
            cookie: cookies.primary.origin.clone(),
            keys,
            seeds: settings.sources.origin("connect").to_string(),
        }
    }

    /// Returns a problem description if a retired weak cookie is still accepted. This can happen if
    /// the cookie file held a placeholder when the agent started.
    fn weak_retired_key(&self, keys: &[KeyUse]) -> Option<String> {
        for key in keys {
            let Some(origin) = self.keys.get(&key.id) else { continue };
            if key.role == KeyRole::Retired && origin.is_weak {
                return Some(format!(
                    "an earlier weak cookie ({}) still lets strangers join: run `chisme keys revoke --others --cookie-file FILE` with the current cookie, or restart this agent",
                    origin.cookie
                ));
            }
        }
        None
    }

    /// Describes where a key's cookie came from.
    fn of_key(&self, key: &KeyId) -> String {
        match self.keys.get(key) {
            None => "a cookie received from a member".to_owned(),
            Some(KeyOrigin { cookie, is_replaced: true, .. }) => format!("an earlier {cookie}"),
            Some(KeyOrigin { cookie, is_replaced: false, .. }) => cookie.clone(),
        }
    }
}

impl AgentState {
    /// Leaves the cluster gracefully. From now on, changes to tags and services are refused.
    pub(crate) async fn leave(&self) {
        self.registry.leave().await;
        self.candidacies.close_and_leave().await;
    }

    /// Builds the agent's status report.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the node has stopped.
    pub(crate) async fn report(&self) -> Result<StatusReport, Stopped> {
        let status = self.cluster.status().await?;
        let snapshot = self.cluster.snapshot();
        let origins = self.origins.lock().clone();

        let mut down = 0;
        let mut left = 0;
        for member in snapshot.departed() {
            match member.state {
                MemberState::Left => left += 1,
                _ => down += 1,
            }
        }
        let mut rejections = BTreeMap::new();
        for (reason, count) in status.node.counters.rejections() {
            if count > 0 {
                rejections.insert(reason.to_string(), count);
            }
        }

        let mut report = StatusReport {
            name: self.cluster.name().to_string(),
            cluster: self.cluster_name.clone(),
            pid: std::process::id(),
            session: snapshot.local().session.to_string(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_s: self.started.elapsed().as_secs(),
            dns_ttl_s: self.dns_ttl.as_secs(),
            bound: self.cluster.local_addrs().to_vec(),
            advertised: snapshot.local().addrs().collect(),
            keys: status.keys.iter().map(|key| KeyRow::of(key, &origins.of_key(&key.id))).collect(),
            cookie: origins.cookie.clone(),
            encrypt: status.node.encryption.to_string(),
            health: Health::of(&self.cluster),
            not_ready: self.cluster.readiness().err().map(|why| why.to_string()),
            maintenance: self.registry.state().maintenance().map(str::to_owned),
            up: snapshot.members().len(),
            down,
            left,
            seeds_from: origins.seeds.clone(),
            seeds: status.seeds.iter().map(SeedRow::of).collect(),
            rejections,
            problems: Vec::new(),
            notices: Vec::new(),
            counters: status.counters(),
        };
        report.problems = notices::problems(&report);
        report.problems.extend(status.warnings.iter().map(ToString::to_string));
        report.problems.extend(notices::member_limit(&snapshot, &report, self.max_members));
        report.problems.extend(notices::unknown_records(&snapshot, &report));
        report.problems.extend(self.reload.problems());
        report.problems.extend(self.registry.problems());
        report.problems.extend(self.candidacies.problems());
        report.problems.extend(self.cookie_problems.lock().clone());
        report.problems.extend(origins.weak_retired_key(&status.keys));
        if let Some(file) = &self.token_file {
            report.problems.extend(file.read().await.problems.clone());
        }
        let notices = self.notices.lock();
        report.problems.extend(notices.mismatches(report.health.state, SystemTime::now()));
        report.notices = notices.list();
        report.notices.extend(self.refusals.notices());
        report.notices.sort_by(|one, other| one.at.cmp(&other.at));
        Ok(report)
    }
}
