//! An in-process agent and DNS server, for the fuzz targets `api` and `dns`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chisme::internal::{Resolver, ResolverSettings};
use chisme::{Cluster, Cookie};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::agent::reload::ReloadHandle;
use crate::agent::{AgentState, Setup};
use crate::consul::api::API;
pub use crate::dns::fuzzing::NameServer;
use crate::http::access::Access;
use crate::http::router::{self, router};
use crate::http::server::{MAX_CONNECTIONS, serve_connection};
use crate::listener::clients::Clients;
use crate::listener::source::Source;
use crate::services::checks::tcp::Dialer;
use crate::services::desired::saved::Loaded;
use crate::services::desired::state::DesiredState;
use crate::services::registry::files::StateFiles;
use crate::services::registry::handle::Registry;

/// The OpenAPI description of the HTTP API.
pub const OPENAPI: &str = router::OPENAPI;

/// How long to keep reading a response after its status line. A limit is needed because event
/// streams never end.
const BODY_TIMEOUT: Duration = Duration::from_millis(2);

/// A closed port, so that no DNS query leaves the host.
const NO_NAME_SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9);

/// Returns every route's path, with parameters in braces.
pub fn paths() -> Vec<String> {
    [router::routes(), (API.routes)()].map(router::paths).concat()
}

/// The listener that a request arrives on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Socket {
    /// The control socket, which allows everything.
    Control,
    /// `--http` on loopback, with `--http-write true`.
    Http,
}

/// A running agent whose node can only send to loopback addresses.
pub struct Agent {
    runtime: Runtime,
    clients: Clients,
    state: Arc<AgentState>,
    control: axum::Router,
    http: axum::Router,
    /// The directory that holds the state file.
    dir: TempDir,
}

impl Agent {
    /// Starts a node on loopback.
    ///
    /// # Panics
    /// If it cannot start.
    pub fn start() -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime");
        let clients = Clients::new("fuzz", MAX_CONNECTIONS).expect("a thread");
        let dir = TempDir::new().expect("a directory");
        let state = runtime.block_on(start_node(dir.path()));
        let (control, http) = routers(&state);
        Self { runtime, clients, state, control, http, dir }
    }

    /// Simulates a restart: saves and reloads the tags, services and checks, then expires their
    /// timers. Returns the number of services.
    ///
    /// # Panics
    /// If the restart loses or changes anything.
    pub fn restart_state(&self) -> usize {
        let before = self.state.registry.state();
        let Some(file) = before.to_file() else { return 0 };
        let Loaded { mut state, lost } = DesiredState::from_file(&file);
        assert!(lost.is_empty(), "cannot restore {lost:?} from {}", file.escape_ascii());
        assert!(state.to_file().as_ref() == Some(&file), "{} has changed", file.escape_ascii());
        let record = state.record();
        record.check().expect("the node accepts the record");
        let published = before.record();
        assert_eq!(record.tags, published.tags);
        assert!(record.services.keys().eq(published.services.keys()));
        while let Some(deadline) = state.next_deadline() {
            state.expire(deadline);
        }
        record.services.len()
    }

    /// Sends a raw request. Returns the response status, or `None` if no response arrives within
    /// `limit`.
    ///
    /// The caller must keep health checks from running commands and from reaching other hosts.
    pub fn request(&mut self, socket: Socket, bytes: &[u8], limit: Duration) -> Option<u16> {
        if self.state.cluster.readiness().is_err_and(|why| why == chisme::NotReady::Stopped) {
            // An earlier request made the node leave, so start a new node.
            self.runtime.block_on(self.state.registry.close());
            self.state = self.runtime.block_on(start_node(self.dir.path()));
            (self.control, self.http) = routers(&self.state);
        }
        let router = match socket {
            Socket::Control => self.control.clone(),
            Socket::Http => self.http.clone(),
        };
        let loopback = Ipv4Addr::LOCALHOST.into();
        let (client, _evicted) = self.clients.admit(Source::Ip(loopback));
        let (ours, theirs) = tokio::io::duplex(64 * 1024);
        let served =
            self.runtime.spawn(serve_connection(theirs, client.clone(), Some(loopback), router));
        let status = self.runtime.block_on(exchange(ours, bytes, limit));
        // Wait for the worker to run the handler, so that a panic in the handler is detected even
        // on a slow machine.
        _ = self.runtime.block_on(client.run(|| ()));
        served.abort();
        status
    }
}

/// Starts a node with no services, so that its record has room for the services that the fuzzer
/// registers.
async fn start_node(dir: &Path) -> Arc<AgentState> {
    let loopback = "127.0.0.1:0".parse().expect("an address");
    let cluster = Cluster::builder("n1@fuzz")
        .cookie(Cookie::random())
        .bind(loopback)
        .allow("127.0.0.0/8".parse().expect("a network"))
        .name_server(NO_NAME_SERVER)
        .watch_runtime(false)
        .start()
        .await
        .expect("valid settings");
    agent_state(cluster, dir)
}

/// Builds an agent's state around a running node. The state file is written to `dir`.
pub(crate) fn agent_state(cluster: Cluster, dir: &Path) -> Arc<AgentState> {
    let resolver = ResolverSettings::with_nameservers(vec![NO_NAME_SERVER]);
    let dialer = Dialer::new(Resolver::new(resolver));
    let files = StateFiles::new(dir.join("state"));
    let registry = Registry::start(
        cluster.clone(),
        DesiredState::default(),
        files,
        dialer,
        std::time::Duration::MAX,
        std::time::Duration::MAX,
    )
    .expect("a thread");
    let setup = Setup {
        cluster_name: "default".to_owned(),
        started: Instant::now(),
        dns_ttl: Duration::ZERO,
        max_members: chisme::internal::DEFAULT_MAX_MEMBERS,
        metrics: crate::agent::status::metrics::recorder().handle(),
        notices: Default::default(),
        origins: Default::default(),
        cookie_file: Arc::default(),
        reload: ReloadHandle::new(None).0,
        token_file: None,
        data_dir_problem: None,
        saved_peers: None,
    };
    AgentState::new(cluster, registry, setup)
}

fn routers(state: &Arc<AgentState>) -> (axum::Router, axum::Router) {
    let network = Access::Network { may_write: true, is_local: true };
    (router(Arc::clone(state), Access::Full, API), router(Arc::clone(state), network, API))
}

async fn exchange(mut stream: DuplexStream, request: &[u8], limit: Duration) -> Option<u16> {
    let mut start = *b"HTTP/1.1 000";
    let sent = async {
        // Ignore write errors, since the agent may respond and close before reading everything.
        _ = stream.write_all(request).await;
        stream.read_exact(&mut start).await
    };
    timeout(limit, sent).await.ok()?.ok()?;
    _ = timeout(BODY_TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
    let (_, status) = std::str::from_utf8(&start).ok()?.split_once(' ')?;
    status.parse().ok()
}
