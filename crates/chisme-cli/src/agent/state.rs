//! The shared state of a running agent.

use std::sync::Arc;
use std::time::{Duration, Instant};

use chisme::Cluster;
use parking_lot::Mutex;

use super::answers::Answers;
use super::candidacies::Candidacies;
use super::catalog::Catalog;
use super::event_log::EventLog;
use super::message_log::MessageLog;
use super::metrics::Metrics;
use super::notices::Notices;
use super::origins::Origins;
use super::refusals::Refusals;
use super::registry::handle::Registry;
use super::reload_handle::ReloadHandle;
use super::token_file::TokenFile;
use super::topics::Topics;
use crate::config::cookie::save::CookieFile;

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
    /// The parts of the catalog that queries depend on.
    pub(crate) topics: Topics,
    /// The answers that equal queries share.
    pub(crate) answers: Answers,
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

impl AgentState {
    /// Leaves the cluster gracefully. From now on, changes to tags and services are refused.
    pub(crate) async fn leave(&self) {
        self.registry.leave().await;
        self.candidacies.close_and_leave().await;
    }
}
