//! `chisme agent`: runs one node in the foreground.
//!
//! `state` is shared by all parts. `timeline` and `view` turn the events of the node into lines,
//! and `notices` into texts for the operator. `messages` keeps the last messages of members. `services` looks after what other programs register, and `saved` keeps it
//! for the next start. `control` serves the control socket. `siblings` watches the runtime directory, `advertised` the
//! interfaces of the host, `signals` waits for signals, `reload` handles SIGHUP, `systemd` reports to systemd, and `metrics` to Prometheus.
//! `dir_changes` wakes `control` and `siblings`, and `os` has the Linux features that replace polling.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use chisme::proto::{Sibling, StopReason};
use chisme::seed::ResolverSettings;
use chisme::{Builder, Cluster, Cookie, Events, NodeName, Record, StartError};
use chisme_terminal::{Table, complain, out, stdout_has_colours, with_causes};
use parking_lot::Mutex;
use tokio::net::{TcpListener, UnixListener};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::control_socket::Control;
use super::siblings::Siblings;
use super::{address_changes, dir_watcher};
use crate::agent::event_log::Timeline;
use crate::agent::message_log::RecentMessages;
use crate::agent::metrics::Metrics;
use crate::agent::notices::Notices;
use crate::agent::registry::Services;
use crate::agent::reload::{self, CookieFile, Cookies};
use crate::agent::state::{AgentState, Origins};
use crate::agent::store::Store;
use crate::api::wire::EventLine;
use crate::config::flags::{self, EventFormat};
use crate::config::host_address::{HostAddress, bind_error};
use crate::config::settings::Settings;
use crate::http::router::{Access, router};
use crate::http::server::{self, Server};
use crate::listener::{self, descriptors};
use crate::logging::log_writer::Lines;
use crate::process::signals::{SignalRequest, Signals};
use crate::process::systemd;
use crate::runtime_dir::directory::{NodeFile, RuntimeDir};
use crate::{dns, logging};

/// The timeout for writing the last lines when the agent ends.
const FLUSH_PATIENCE: Duration = Duration::from_secs(1);

/// Signals within this time are one request: `timeout` signals the process, and then its group.
const ONE_REQUEST: Duration = Duration::from_millis(100);

/// The timeout for turning the last events into lines.
const LAST_EVENTS_PATIENCE: Duration = Duration::from_millis(200);

/// Checks the settings that belong to this command line, then runs a node until it stops. If a setting is invalid, nothing
/// starts.
pub(crate) fn run(words: &[OsString]) -> anyhow::Result<ExitCode> {
    crate::process::panics::install_hook();
    descriptors::raise_limit();
    crate::demo::die_with_the_demo();
    hide_memory();
    let settings = Settings::load(words)?;
    let cookies = Cookies::read(&settings)?;

    let log = logging::start(settings.args.log.clone())?;
    let stdout = match settings.args.events {
        Some(EventFormat::Json) => {
            Some(Lines::to("stdout", std::io::stdout()).context("cannot start a thread")?)
        }
        None => None,
    };
    // No other user can read the files that the agent creates.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let ended = runtime.block_on(run_node(settings, cookies, stdout.clone()));
    if let Some(stdout) = stdout {
        stdout.flush(FLUSH_PATIENCE);
    }
    log.flush(FLUSH_PATIENCE);
    ended
}

/// Checks the settings of an agent, and shows them with their origins.
pub(crate) fn check(words: &[OsString]) -> anyhow::Result<ExitCode> {
    let settings = Settings::load(words)?;
    let cookies = Cookies::read(&settings)?;
    builder(&settings, &settings.record, &cookies)
        .check()
        .map_err(|error| start_error(&settings, &error))?;
    let mut table = Table::new(stdout_has_colours(), &["SETTING", "VALUE", "FROM"]);
    for setting in flags::settings() {
        let key = setting.get_id().as_str();
        if key == "cookie" {
            // It may come from a default file, which no setting names.
            let origin = cookies.primary.origin.clone();
            table.add_row([key.into(), "(secret)".into(), origin.into()]);
            continue;
        }
        let Some(value) = settings.text(key) else { continue };
        let value = if setting.is_hide_env_values_set() { "(secret)".to_owned() } else { value };
        let origin = settings.sources.origin(key).to_string();
        table.add_row([key.into(), value.into(), origin.into()]);
    }
    out(&format!("{}\n", table.render()))?;
    for warning in cookies.warnings() {
        complain(&format!("warning: {warning}"));
    }
    Ok(ExitCode::SUCCESS)
}

/// Prevents core dumps, which would contain the cookie. Other processes of the same user cannot read the memory either.
pub(crate) fn hide_memory() {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{DumpableBehavior, set_dumpable_behavior};
        set_dumpable_behavior(DumpableBehavior::NotDumpable).expect("Linux accepts this value");
    }
}

/// The socket of `--http`, and the thread that it belongs to.
struct Http {
    listener: TcpListener,
    runtime: Handle,
}

/// Opens the address of the API, if the user wants one.
fn bind_http(settings: &Settings) -> anyhow::Result<Option<Http>> {
    let Some(addr) = settings.args.http else { return Ok(None) };
    let runtime = listener::spawn_runtime("http").context("cannot start a thread")?;
    let _runtime = runtime.enter();
    let mut bound = listener::bind(addr);
    if addr.ip() == Ipv6Addr::UNSPECIFIED && bound.as_ref().is_err_and(lacks_ipv6) {
        // These are all addresses of this host.
        bound = listener::bind((Ipv4Addr::UNSPECIFIED, addr.port()).into());
    }
    let origin = settings.sources.origin("http");
    let listener = bound.map_err(|error| bind_error(addr, &origin, &error))?;
    let connections = descriptors::affordable(server::MAX_CONNECTIONS);
    if connections < server::MAX_CONNECTIONS {
        let wanted = descriptors::WANTED;
        tracing::warn!(
            "the HTTP API can keep only {connections} connections: raise the limit of open files (ulimit -n) to {wanted}"
        );
    }
    Ok(Some(Http { listener, runtime: runtime.clone() }))
}

fn lacks_ipv6(error: &std::io::Error) -> bool {
    let errno = rustix::io::Errno::from_io_error(error);
    matches!(errno, Some(rustix::io::Errno::AFNOSUPPORT | rustix::io::Errno::ADDRNOTAVAIL))
}

/// Starts the node and all that belongs to it, waits until the node has stopped, and cleans up.
async fn run_node(
    settings: Settings,
    cookies: Cookies,
    stdout: Option<Lines>,
) -> anyhow::Result<ExitCode> {
    let mut signals = Signals::listen().context("cannot listen to signals")?;
    cookies.log_origins();
    let http = bind_http(&settings)?;
    let dns = dns::Server::bind(&settings).await?;
    let runtime_dir = settings.args.runtime_dir.clone();
    let dir = RuntimeDir::open(runtime_dir.as_deref())?;
    let (claim, control_listener) = dir.claim(&settings.name)?;
    control_listener.set_nonblocking(true)?;
    let (store, saved) = Store::open(claim.saved(), &settings);

    // The node, with what was set before the last restart
    let cluster_name = settings.args.cluster.to_string();
    let dir_changes = dir_watcher::follow(runtime_dir.clone());
    let changes = dir_changes.subscribe();
    let mut siblings =
        Siblings::new(runtime_dir.clone(), settings.name.clone(), cluster_name.clone());
    let (siblings_sender, siblings_receiver) = watch::channel(siblings.look());
    tokio::spawn(siblings.follow(changes.clone(), siblings_sender));
    let metrics = Metrics::default();
    ::metrics::set_global_recorder(metrics.clone()).context("cannot count")?;
    let started = Instant::now();
    let record = saved.record(&settings.record);
    let cluster = start(&settings, &record, &cookies, siblings_receiver).await?;
    let events = cluster.events();
    let services = Services::new(cluster.clone(), store);
    for (name, service) in saved.supervised(&settings) {
        if let Err(error) = services.restore(&name, service).await {
            tracing::error!("the service {name} is not registered: {error}");
        }
    }
    services.save().await;

    // Now other processes may find the agent.
    let node = NodeFile {
        name: settings.name.to_string(),
        pid: std::process::id(),
        session: cluster.snapshot().local().session.to_string(),
        cluster: cluster_name.clone(),
        addrs: cluster.local_addrs().to_vec(),
        socket: String::new(),
        cookie_file: settings.cookie.used_file(),
    };
    claim.publish(node.clone())?;
    let origins = Origins::of(&settings, &cookies, &cluster, &BTreeMap::new()).await;
    let state = Arc::new(AgentState {
        metrics,
        services: Arc::clone(&services),
        timeline: Timeline::new(&cluster),
        messages: RecentMessages::follow(&cluster),
        cluster,
        cluster_name,
        started,
        notices: Mutex::new(Notices::default()),
        origins: Mutex::new(origins),
        cookie_file: Arc::clone(&cookies.file),
    });
    report_ready(&state, stdout.as_ref());
    let journal = tokio::spawn(journal(events, Arc::clone(&state), stdout));
    if settings.args.advertise.iter().any(HostAddress::may_change) {
        let addresses = settings.args.advertise.clone();
        let known = settings.advertise.clone();
        tokio::spawn(address_changes::follow(state.cluster.clone(), addresses, known));
    }

    // The servers
    let (stop, stopping) = watch::channel(false);
    let mut servers = JoinSet::new();
    let owner_api = Server::new("control", router(Arc::clone(&state), Access::Owner))?;
    let cookie_file = Arc::clone(&cookies.file);
    let control = Control { runtime_dir, changes, node, claim, services, cookie_file };
    let control_listener = UnixListener::from_std(control_listener)?;
    servers.spawn(control.serve(control_listener, owner_api, stopping.clone()));
    if let Some(Http { listener, runtime }) = http {
        let addr = listener.local_addr()?;
        tracing::info!("the HTTP API is at http://{addr}");
        let may_write = settings.args.http_write;
        let access = Access::Network { may_write, is_local: addr.ip().is_loopback() };
        let api = Server::new("http", router(Arc::clone(&state), access))?;
        servers.spawn_on(api.serve(listener, stopping), &runtime);
    }
    if let Some(dns) = dns {
        dns.start(state.cluster.clone())?;
    }
    let systemd = tokio::spawn(systemd::notify(state.cluster.clone()));

    let (places, bound) = (settings.args.bind.clone(), settings.bind.clone());
    let mut reloader = reload::Reloader::new(settings, cookies, dir_changes);
    let ended = tokio::select! {
        ended = until_stopped(&state, &mut signals, &mut reloader) => ended,
        addr = address_changes::wait_for_other_bind(&places, &bound) => Err(Ended::Moved(addr)),
    };
    if ended.is_ok() {
        // The journal ends when the node has stopped.
        _ = tokio::time::timeout(LAST_EVENTS_PATIENCE, journal).await;
    }
    systemd.abort();
    stop.send_replace(true);
    if !matches!(ended, Err(Ended::Forced(_))) {
        // The server has its own timeout for stopping.
        servers.join_all().await;
    }
    exit_code(ended, state.cluster.name())
}

fn exit_code(ended: Result<(), Ended>, name: &NodeName) -> anyhow::Result<ExitCode> {
    match ended {
        Ok(()) => {
            tracing::info!("{name} has left the cluster");
            Ok(ExitCode::SUCCESS)
        }
        Err(Ended::Forced(code)) => Ok(ExitCode::from(code)),
        Err(Ended::Conflict) => anyhow::bail!(
            "another live node holds the name {name} with a newer start; this one has stopped"
        ),
        Err(Ended::Moved(addr)) => anyhow::bail!(
            "the address of --bind is gone, and the host has {addr} now; this agent has stopped, so that it can start again there"
        ),
        Err(Ended::Unknown(reason)) => anyhow::bail!("the node has stopped: {reason:?}"),
    }
}

/// Why an agent ended without a normal leave.
enum Ended {
    /// A second signal arrived. Contains the exit status.
    Forced(u8),
    /// Another live node has the same name.
    Conflict,
    /// The host has lost the address at which the node listens, and has this one instead.
    Moved(SocketAddr),
    /// The node stopped for an unknown reason.
    Unknown(Option<StopReason>),
}

/// Handles signals until the node stops.
async fn until_stopped(
    state: &AgentState,
    signals: &mut Signals,
    reloader: &mut reload::Reloader,
) -> Result<(), Ended> {
    let stopped = state.cluster.stopped();
    tokio::pin!(stopped);
    let mut leaving_since: Option<Instant> = None;
    loop {
        let request = tokio::select! {
            reason = &mut stopped => return match reason {
                Some(StopReason::Left) => Ok(()),
                Some(StopReason::NameConflict) => Err(Ended::Conflict),
                reason => Err(Ended::Unknown(reason)),
            },
            request = signals.next() => request,
        };
        match (request, leaving_since) {
            (SignalRequest::Reload, _) => reloader.reload(state).await,
            (SignalRequest::TerminalClosed, None) => {
                leaving_since = Some(Instant::now());
                leave(state, "the terminal is closed");
            }
            // Both the shell and the kernel send the signal.
            (SignalRequest::TerminalClosed, Some(_)) => {}
            (SignalRequest::Leave { signal, .. }, None) => {
                leaving_since = Some(Instant::now());
                leave(state, &format!("{signal} (a second one stops at once)"));
            }
            (SignalRequest::Leave { .. }, Some(since)) if since.elapsed() < ONE_REQUEST => {}
            (SignalRequest::Leave { signal, status }, Some(_)) => {
                tracing::warn!("{signal} again: stopping at once, without saying goodbye");
                return Err(Ended::Forced(status));
            }
        }
    }
}

/// Starts to leave the cluster. The node stops when that is done.
fn leave(state: &AgentState, why: &str) {
    systemd::report_leave();
    tracing::info!("leaving the cluster: {why}");
    let cluster = state.cluster.clone();
    tokio::spawn(async move { cluster.leave().await });
}

async fn start(
    settings: &Settings,
    record: &Record,
    cookies: &Cookies,
    siblings: watch::Receiver<Vec<Sibling>>,
) -> anyhow::Result<Cluster> {
    let mut builder = builder(settings, record, cookies).siblings(siblings);
    if cookies.file.lock().path.is_some() {
        let file = Arc::clone(&cookies.file);
        builder = builder.save_cookie(move |cookie| save(&file, &cookie));
    }
    builder.start().await.map_err(|error| start_error(settings, &error))
}

fn start_error(settings: &Settings, error: &StartError) -> anyhow::Error {
    match error {
        StartError::Bind { addr, error } => {
            let origin = settings.sources.origin("bind");
            let problem = bind_error(*addr, &origin, error);
            if error.kind() != std::io::ErrorKind::AddrInUse {
                return problem;
            }
            anyhow::anyhow!("{problem}, or leave {origin} out to take the next free one")
        }
        other => anyhow::anyhow!("cannot start: {}", with_causes(other)),
    }
}

/// Returns a node with these settings, which is not started yet.
fn builder(settings: &Settings, record: &Record, cookies: &Cookies) -> Builder {
    let args = &settings.args;
    let mut builder = Cluster::builder(settings.name.as_str())
        .cookie(cookies.primary.cookie.clone())
        .cluster_name(args.cluster.as_str())
        .resolver(ResolverSettings::with_nameservers(args.dns_server.clone()))
        .detector(args.preset.detector())
        .lifelines(args.lifelines)
        .encryption(args.encrypt);
    if let Some(members) = args.max_members {
        builder = builder.max_members(members);
    }
    if let Some(time) = args.forget_after {
        builder = builder.forget_after(time);
    }
    if let Some(versions) = args.test_protocol {
        builder = builder.versions(versions);
    }
    for cookie in &cookies.accepted {
        builder = builder.accept_cookie(cookie.cookie.clone());
    }
    for &addr in &settings.bind {
        builder = builder.bind(addr);
    }
    for &network in &args.allow {
        builder = builder.allow(network);
    }
    for &addr in &settings.advertise {
        builder = builder.advertise(addr);
    }
    for seed in &settings.seeds {
        builder = builder.seed(seed);
    }
    for (key, value) in &record.tags {
        builder = builder.tag(key, value);
    }
    for service in record.services.values() {
        builder = builder.service(service.clone());
    }
    builder
}

/// Saves the cookie that a member has sent, and returns whether that succeeded.
fn save(file: &Mutex<CookieFile>, cookie: &Cookie) -> bool {
    let saved = file.lock().save(cookie);
    match &saved {
        Ok(()) => {
            tracing::info!("a member has changed the cookie, and the cookie file has the new one")
        }
        Err(why) => {
            tracing::error!("a member has changed the cookie, and this agent cannot save it: {why}")
        }
    }
    saved.is_ok()
}

/// Reports that the node is ready.
fn report_ready(state: &AgentState, stdout: Option<&Lines>) {
    let name = state.cluster.name();
    let addrs: Vec<String> = state.cluster.local_addrs().iter().map(|a| a.to_string()).collect();
    tracing::info!(cluster = state.cluster_name, "{name} is ready at {}", addrs.join(" and "));
    let line = state.timeline.add_ready(SystemTime::now());
    if let Some(stdout) = stdout {
        print(stdout, &line);
    }
}

/// Writes each event to stdout, and records the notices for the operator.
async fn journal(mut events: Events, state: Arc<AgentState>, stdout: Option<Lines>) {
    let mut dropped = 0;
    while let Some(event) = events.next().await {
        let at = SystemTime::now();
        state.notices.lock().add(&event, at);
        let lines = state.timeline.add(&event, at);
        let Some(stdout) = &stdout else { continue };
        for line in &lines {
            print(stdout, line);
        }
        if stdout.dropped() > dropped {
            dropped = stdout.dropped();
            tracing::warn!(dropped, "nobody reads stdout fast enough: event lines were dropped");
        }
    }
}

fn print(stdout: &Lines, line: &EventLine) {
    let mut json = serde_json::to_vec(line).expect("a plain structure");
    json.push(b'\n');
    stdout.send(json);
}
