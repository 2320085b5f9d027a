//! The state of a running agent. `http` reads and changes it, and `lifecycle` starts it.

pub(crate) mod candidacies; // leader election for client programs
pub(crate) mod catalog; // the cluster's services, as DNS and the API serve them
pub(crate) mod cookies; // key rotation through cookie files
pub(crate) mod reload; // how the API asks for a reload
pub(crate) mod seeds; // seeds from files and commands, and the peers of the last process
pub(crate) mod status; // the report, problems, notices and metrics
pub(crate) mod streams; // the logs of events and messages that clients follow
pub(crate) mod token_file; // the tokens that allow writes

use std::sync::Arc;
use std::time::{Duration, Instant};

use chisme::Cluster;
use metrics_exporter_prometheus::PrometheusHandle;
use parking_lot::Mutex;

use self::candidacies::Candidacies;
use self::catalog::answers::Answers;
use self::catalog::versions::Versions;
use self::cookies::laggards::Laggards;
use self::cookies::origins::Origins;
use self::reload::ReloadHandle;
use self::seeds::saved_peers::SavedPeers;
use self::status::notices::Notices;
use self::status::refusals::Refusals;
use self::streams::event_log::EventLog;
use self::streams::message_log::MessageLog;
use self::token_file::TokenFile;
use crate::config::cookie::save::CookieFile;
use crate::services::desired::state::Departure;
use crate::services::registry::handle::Registry;

/// State shared between the components of a running agent.
pub(crate) struct AgentState {
    pub(crate) cluster: Cluster,
    pub(crate) cluster_name: String,
    pub(crate) started: Instant,
    /// The `--dns-ttl` setting.
    pub(crate) dns_ttl: Duration,
    /// The `--max-members` setting.
    pub(crate) max_members: usize,
    /// When the parts of the catalog have changed, for blocking queries.
    pub(crate) versions: Versions,
    /// The answers that equal queries share.
    pub(crate) answers: Answers,
    pub(crate) metrics: PrometheusHandle,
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
    pub(crate) cookie_laggards: Mutex<Laggards>,
    pub(crate) reload: ReloadHandle,
    /// The `--http-token-file`, if configured.
    pub(crate) token_file: Option<TokenFile>,
    /// Why the default data directory is unusable, if it is.
    pub(crate) data_dir_problem: Option<String>,
    /// `None` for an agent that only the fuzzer uses.
    pub(crate) saved_peers: Option<SavedPeers>,
    /// Recently refused API requests and DNS queries.
    pub(crate) refusals: Arc<Refusals>,
}

/// What start-up has configured or found out. [`AgentState::new`] builds the rest from the node.
pub(crate) struct Setup {
    pub(crate) cluster_name: String,
    pub(crate) started: Instant,
    pub(crate) dns_ttl: Duration,
    pub(crate) max_members: usize,
    pub(crate) metrics: PrometheusHandle,
    pub(crate) notices: Notices,
    pub(crate) origins: Origins,
    pub(crate) cookie_file: Arc<Mutex<CookieFile>>,
    pub(crate) reload: ReloadHandle,
    pub(crate) token_file: Option<TokenFile>,
    pub(crate) data_dir_problem: Option<String>,
    pub(crate) saved_peers: Option<SavedPeers>,
}

impl AgentState {
    /// Builds the state around a running node, and starts the tasks that keep it up to date.
    pub(crate) fn new(cluster: Cluster, registry: Registry, setup: Setup) -> Arc<Self> {
        Arc::new(Self {
            cluster_name: setup.cluster_name,
            started: setup.started,
            dns_ttl: setup.dns_ttl,
            max_members: setup.max_members,
            versions: Versions::start(cluster.clone(), registry.clone()),
            answers: Answers::default(),
            metrics: setup.metrics,
            candidacies: Candidacies::new(cluster.clone(), registry.clone()),
            registry,
            event_log: EventLog::new(&cluster),
            messages: MessageLog::follow(&cluster),
            notices: Mutex::new(setup.notices),
            origins: Mutex::new(setup.origins),
            cookie_file: setup.cookie_file,
            cookie_problems: Mutex::default(),
            cookie_laggards: Mutex::default(),
            reload: setup.reload,
            token_file: setup.token_file,
            data_dir_problem: setup.data_dir_problem,
            saved_peers: setup.saved_peers,
            refusals: Arc::new(Refusals::new()),
            cluster,
        })
    }

    /// Leaves the cluster gracefully. From now on, changes to tags and services are refused.
    pub(crate) async fn leave(&self, departure: Departure) {
        self.registry.leave(departure).await;
        self.candidacies.close_and_leave().await;
    }

    /// Leaves for good, and removes what the next agent of this name would restore by default.
    pub(crate) async fn decommission(&self) {
        self.registry.leave(Departure::ForGood).await;
        let remove_files = async {
            if let Some(peers) = &self.saved_peers {
                peers.close().await;
            }
            self.registry.remove_default_data_dir().await;
        };
        tokio::join!(self.candidacies.close_and_leave(), remove_files);
    }
}
