//! Builds the node from the settings and formats its startup errors.

use std::sync::Arc;

use chisme::internal::{AgentSettings, Record, Resolver, ResolverSettings, Retention, Sibling};
use chisme::{Builder, Cluster, Cookie, StartError};
use chisme_terminal::with_causes;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::peer_marker::PeerMarker;
use crate::agent::seeds::sources::SeedSources;
use crate::config::cookie::in_use::Cookies;
use crate::config::cookie::save::CookieFile;
use crate::config::host_address::bind_error;
use crate::config::settings::Settings;
use crate::config::{advertised, seed_setting};

pub(super) async fn start(
    settings: &Settings,
    record: &Record,
    cookies: &Cookies,
    peer_marker: &PeerMarker,
    siblings: watch::Receiver<Vec<Sibling>>,
    seed_sources: &mut SeedSources,
) -> anyhow::Result<Cluster> {
    let own = AgentSettings {
        record: record.clone(),
        previous_session: peer_marker.session,
        had_peers: peer_marker.exists,
        siblings: Some(siblings),
        retention: Retention {
            stale_timeout: settings.args.stale_timeout,
            down_retention: settings.args.down_retention,
        },
        resolver: Some(seed_sources.resolver()),
        versions: settings.args.test_protocol.clone(),
    };
    let mut builder = own.apply(builder(settings, cookies));
    if cookies.file.lock().path.is_some() {
        let file = Arc::clone(&cookies.file);
        builder = builder.save_cookie(move |cookie| save(&file, &cookie));
    }
    for source in seed_sources.replace(&settings.seeds) {
        builder = builder.seed_source(source);
    }
    // The host's services have their own checks, and must not drop out because the agent is busy.
    let builder = builder.watch_runtime(false);
    let cluster = builder.start().await.map_err(|error| start_error(settings, &error))?;
    seed_sources.set_node(cluster.clone());
    Ok(cluster)
}

/// Resolves the host names in `--advertise`.
pub(super) async fn resolve_advertised(settings: &mut Settings) -> anyhow::Result<()> {
    let resolver = Resolver::new(resolver_settings(settings));
    match advertised::resolve(&settings.args.advertise, &resolver).await {
        Ok(addrs) => settings.advertise = addrs,
        Err(problem) => anyhow::bail!("{}: {problem}", settings.sources.origin("advertise")),
    }
    Ok(())
}

pub(super) fn start_error(settings: &Settings, error: &StartError) -> anyhow::Error {
    match error {
        StartError::Bind { addr, error, .. } => {
            let origin = settings.sources.origin("bind");
            let problem = bind_error(*addr, &origin, error);
            if error.kind() != std::io::ErrorKind::AddrInUse {
                return problem;
            }
            anyhow::anyhow!("{problem}, or omit {origin} to use the next free port")
        }
        other => anyhow::anyhow!("cannot start: {}", with_causes(other)),
    }
}

/// Returns a node builder configured from `settings`.
pub(super) fn builder(settings: &Settings, cookies: &Cookies) -> Builder {
    let args = &settings.args;
    let mut builder = Cluster::builder(settings.name.as_str())
        .cookie(cookies.primary.cookie.clone())
        .cluster_name(args.cluster.as_str())
        .down_after(args.down_after)
        .require_seeds(args.require_seeds)
        .prefer(&args.prefer)
        .lifelines(args.lifelines)
        .record_retention(args.down_retention.max(args.stale_timeout));
    if let Some(time) = args.max_freeze {
        builder = builder.max_freeze(time);
    }
    if let Some(members) = args.max_members {
        builder = builder.max_members(members);
    }
    if let Some(mebibytes) = args.max_record_memory {
        builder = builder.max_record_memory(mebibytes.saturating_mul(1 << 20));
    }
    if let Some(time) = args.forget_after {
        builder = builder.forget_after(time);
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
    for seed in seed_setting::names(&settings.seeds) {
        builder = builder.seed(&seed);
    }
    builder
}

/// Returns the DNS resolver settings used for seeds, health checks and other host names.
pub(super) fn resolver_settings(settings: &Settings) -> ResolverSettings {
    ResolverSettings::with_nameservers(settings.args.dns_server.clone())
}

/// Saves a cookie received from another member.
fn save(file: &Mutex<CookieFile>, cookie: &Cookie) -> std::io::Result<()> {
    file.lock().save(cookie).map_err(std::io::Error::other)?;
    tracing::info!(
        "a member has changed the cookie, and the new cookie was saved to the cookie file"
    );
    Ok(())
}
