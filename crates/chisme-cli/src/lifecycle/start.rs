//! Starts an agent: reads the settings, opens the sockets, and starts the node, its servers and its
//! background tasks.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use chisme::Cluster;
use chisme::internal::{Resolver, Sibling};
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::configuration::Configuration;
use super::control_socket::ControlSocket;
use super::data_dir::{DataDir, Storage};
use super::event_output::{record_events, report_ready};
use super::node_builder::{resolve_advertised, resolver_settings, start};
use super::peer_marker::PeerMarker;
use super::shutdown::{Ended, exit_code, leave_when_stdin_closes, until_stopped};
use super::siblings::Siblings;
use super::{address_changes, dir_watcher, reload, status_line};
use crate::agent::cookies::file_versions::FileVersions;
use crate::agent::cookies::origins::Origins;
use crate::agent::cookies::state::CookieState;
use crate::agent::cookies::watcher::CookieWatcher;
use crate::agent::reload::ReloadHandle;
use crate::agent::seeds::saved_peers::SavedPeers;
use crate::agent::seeds::sources::SeedSources;
use crate::agent::status::metrics;
use crate::agent::status::notices::Notices;
use crate::agent::token_file::TokenFile;
use crate::agent::{AgentState, Setup};
use crate::config::advertised::Advertised;
use crate::config::cookie::in_use::Cookies;
use crate::config::flags::EventFormat;
use crate::config::settings::Settings;
use crate::http::access::Access;
use crate::http::router::router;
use crate::http::server::{Http, Server, bind_http};
use crate::listener::descriptors;
use crate::logging::log_writer::{FLUSH_TIMEOUT, LogWriter};
use crate::process::os::disable_core_dumps;
use crate::process::signals::{Signals, die_with_parent};
use crate::runtime_dir::directory::RuntimeDir;
use crate::runtime_dir::ended_leases;
use crate::runtime_dir::node_file::NodeFile;
use crate::services::checks::tcp::Dialer;
use crate::services::desired::change::Change;
use crate::services::registry::handle::Registry;
use crate::services::registry::restore::restore;
use crate::{consul, dns, logging};

/// The timeout for draining the node's remaining events at shutdown.
const LAST_EVENTS_TIMEOUT: Duration = Duration::from_millis(200);

/// Runs an agent until its node stops. Validates the settings before starting anything.
pub(crate) fn run(argv: &[OsString]) -> anyhow::Result<ExitCode> {
    crate::process::panics::install_hook();
    descriptors::raise_limit();
    die_with_parent();
    disable_core_dumps();
    let settings = Settings::load(argv)?;
    let Configuration { change, warnings } = Configuration::of(&settings)?;
    // Record the file versions before reading the cookies so that no change is missed.
    let versions = FileVersions::of(&settings.cookie_files());
    let cookies = Cookies::read(&settings.cookie, &settings.args)?;

    let stdout = match settings.args.events {
        Some(EventFormat::Json) => {
            Some(LogWriter::to("stdout", std::io::stdout()).context("cannot start a thread")?)
        }
        None => None,
    };
    // Ensure that only this user can access the files that the agent creates.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;

    // Do not return early from here on, because the log must be flushed.
    let log = logging::start(settings.args.log.clone(), settings.args.log_format)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let ended = runtime.block_on(run_node(settings, change, cookies, versions, stdout.clone()));
    if let Some(stdout) = stdout {
        stdout.flush(FLUSH_TIMEOUT);
    }
    log.flush(FLUSH_TIMEOUT);
    ended
}

/// Starts the node with its servers and background tasks, waits for it to stop, and cleans up.
async fn run_node(
    mut settings: Settings,
    configuration: Change,
    cookies: Cookies,
    cookie_versions: FileVersions,
    stdout: Option<LogWriter>,
) -> anyhow::Result<ExitCode> {
    let mut signals = Signals::listen().context("cannot install signal handlers")?;
    resolve_advertised(&mut settings).await?;
    let cookie_state = CookieState::new(cookies.primary.clone(), cookies.accepted.clone());
    cookie_state.log_origins();
    let http = bind_http(&settings)?;
    let dns = dns::Server::bind(&settings).await?;
    let runtime_dir = settings.args.runtime_dir.clone();
    let dir = RuntimeDir::open(runtime_dir.as_deref())?;
    let (claim, control_listener) = dir.claim(&settings.name)?;
    control_listener.set_nonblocking(true)?;
    let Storage { files, data_dir, problem } = Storage::open(&settings, &claim)?;
    let mut restored = restore(&files, configuration)?;
    let ended_holders = ended_leases::read(claim.socket());
    restored.state.release_leases(&ended_holders);
    restored.notices.extend(data_dir.as_ref().and_then(|dir| dir.notice.clone()));

    // Start the node with the tags and services restored from the previous run.
    let dir_changes = dir_watcher::follow(runtime_dir.clone(), settings.cookie_files());
    let changes = dir_changes.subscribe();
    let siblings = follow_siblings(&settings, changes.clone());
    let metrics = metrics::install()?;
    let started = Instant::now();
    let record = restored.state.record();
    let peer_marker = PeerMarker::read(claim.peer_marker_path());
    let resolver = Resolver::new(resolver_settings(&settings));
    let mut seeds = SeedSources::new(resolver.clone());
    let cluster = start(&settings, &record, &cookies, &peer_marker, siblings, &mut seeds).await?;
    tokio::spawn(peer_marker.follow(cluster.clone()));
    let events = cluster.events();
    let peers_path = files.path().with_extension("addresses");
    let saved_peers = SavedPeers::start(peers_path, &settings, &cluster).await;
    let dialer = Dialer::new(resolver.clone());
    let registry = Registry::start(
        cluster.clone(),
        restored.state,
        files,
        dialer,
        settings.max_freeze,
        settings.args.down_retention,
    )
    .context("cannot start a thread")?;
    // Until the state is saved, the next agent needs the notes too, because this start may fail.
    if !ended_holders.is_empty() && registry.flush().await.is_ok() {
        ended_leases::remove(claim.socket(), &ended_holders);
    }

    // Publish the node file, which lets other processes discover this agent.
    let node = node_file(&settings, &cluster);
    claim.publish(node.clone())?;
    let origins = Origins::of(&settings, &cookie_state, &cluster, &BTreeMap::new()).await;
    let (reload, reload_requests) = ReloadHandle::new(restored.configuration_error);
    reload.set_file_problems(settings.sources.config.problems());
    let setup = Setup {
        cluster_name: settings.args.cluster.to_string(),
        started,
        dns_ttl: settings.args.dns_ttl,
        max_members: settings.args.max_members.unwrap_or(chisme::internal::DEFAULT_MAX_MEMBERS),
        metrics,
        notices: Notices::not_restored(restored.notices, SystemTime::now()),
        origins,
        cookie_file: Arc::clone(&cookies.file),
        reload,
        token_file: open_token_file(&settings).await,
        data_dir_problem: problem,
        saved_peers: Some(saved_peers),
    };
    let state = AgentState::new(cluster, registry.clone(), setup);
    report_ready(&state, stdout.as_ref());
    let record_events = tokio::spawn(record_events(events, Arc::clone(&state), stdout));
    follow_advertised(&settings, &state.cluster, resolver.clone());

    // Start the servers.
    let (stop, stopping) = watch::channel(false);
    let mut servers = JoinSet::new();
    let control_api = api("control", &state, Access::Full)?;
    let cookie_file = Arc::clone(&cookies.file);
    let control = ControlSocket { runtime_dir, changes, node, claim, registry, cookie_file };
    let control_listener = UnixListener::from_std(control_listener)?;
    servers.spawn(control.serve(control_listener, control_api, stopping.clone()));
    if let Some(http) = http {
        serve_http(http, &settings, &state, &mut servers, stopping)?;
    }
    if let Some(dns) = dns {
        dns.start(state.cluster.clone(), Arc::clone(&state.refusals), resolver)?;
    }
    let systemd = tokio::spawn(status_line::report_to_systemd(Arc::clone(&state)));

    let (configured, bound) = (settings.args.bind.clone(), settings.bind.clone());
    if settings.args.exit_on_stdin_close {
        leave_when_stdin_closes(Arc::clone(&state)).context("cannot start a thread")?;
    }
    let cookie_watcher = CookieWatcher::new(cookie_state, cookie_versions, dir_changes);
    let mut reloader = reload::Reloader::new(settings, cookie_watcher, seeds);
    let ended = tokio::select! {
        ended = until_stopped(&state, &mut signals, &mut reloader, reload_requests) => ended,
        addr = address_changes::wait_for_other_bind(&configured, &bound) => Err(Ended::Moved(addr)),
    };
    finish_node(&ended, &state.cluster, record_events).await;
    systemd.abort();
    if !matches!(ended, Err(Ended::Forced(_))) {
        stop_servers(&state.registry, data_dir, &stop, servers).await;
    }
    exit_code(ended, state.cluster.name())
}

/// Returns the other agents of this cluster in the runtime directory, and keeps them up to date.
fn follow_siblings(
    settings: &Settings,
    changes: watch::Receiver<()>,
) -> watch::Receiver<Vec<Sibling>> {
    let args = &settings.args;
    let mut siblings =
        Siblings::new(args.runtime_dir.clone(), settings.name.clone(), args.cluster.to_string());
    let (sender, receiver) = watch::channel(siblings.scan());
    tokio::spawn(siblings.follow(changes, sender));
    receiver
}

fn node_file(settings: &Settings, cluster: &Cluster) -> NodeFile {
    NodeFile {
        name: settings.name.to_string(),
        pid: std::process::id(),
        session: cluster.snapshot().local().session.to_string(),
        cluster: settings.args.cluster.to_string(),
        addrs: cluster.local_addrs().to_vec(),
        socket: String::new(),
        cookie_file: settings.cookie.used_file(),
    }
}

async fn stop_servers(
    registry: &Registry,
    data_dir: Option<DataDir>,
    stop: &watch::Sender<bool>,
    servers: JoinSet<()>,
) {
    // Finish saving state first because a new agent with this name can start as soon as the control
    // socket is gone.
    registry.close().await;
    drop(data_dir);
    stop.send_replace(true);
    // No timeout is needed here, since each server limits its own shutdown time.
    servers.join_all().await;
}

/// Keeps the advertised addresses up to date, if they can change.
fn follow_advertised(settings: &Settings, cluster: &Cluster, resolver: Resolver) {
    if settings.args.advertise.iter().any(Advertised::may_change) {
        let entries = settings.args.advertise.clone();
        let known = settings.advertise.clone();
        tokio::spawn(address_changes::follow(cluster.clone(), entries, known, resolver));
    }
}

/// Drains the remaining events if the node left gracefully, and stops the node otherwise.
async fn finish_node(ended: &Result<(), Ended>, cluster: &Cluster, record_events: impl Future) {
    if ended.is_ok() {
        _ = tokio::time::timeout(LAST_EVENTS_TIMEOUT, record_events).await;
    } else {
        cluster.stop().await;
    }
}

async fn open_token_file(settings: &Settings) -> Option<TokenFile> {
    Some(TokenFile::open(settings.args.http_token_file.clone()?).await)
}

fn api(name: &'static str, state: &Arc<AgentState>, access: Access) -> std::io::Result<Server> {
    Server::new(
        name,
        router(Arc::clone(state), access, consul::api::API),
        Arc::clone(&state.refusals),
    )
}

/// Serves the API on the `--http` address until `stopping` is true.
fn serve_http(
    http: Http,
    settings: &Settings,
    state: &Arc<AgentState>,
    servers: &mut JoinSet<()>,
    stopping: watch::Receiver<bool>,
) -> std::io::Result<()> {
    let addr = http.listener.local_addr()?;
    tracing::info!("serving HTTP on http://{addr}");
    let may_write = settings.args.http_write;
    let access = Access::Network { may_write, is_local: addr.ip().is_loopback() };
    servers.spawn_on(api("http", state, access)?.serve(http.listener, stopping), &http.runtime);
    Ok(())
}
