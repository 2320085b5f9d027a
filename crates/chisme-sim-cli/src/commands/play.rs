//! `chisme-sim play`: the playground's HTTP server. It accepts only same-origin requests.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::IntoResponse;
use chisme_playground::{Playground, Response, Start};
use chisme_sim::scenario::Scenario;
use chisme_terminal::{UsageError, complain, out};
use tokio::net::TcpListener;

use crate::args::{Overrides, PlayArgs};
use crate::scenarios::load::{self, Listed};

/// The default port, used if it is free and `--port` isn't given.
const PORT: u16 = 4790;

/// The maximum request body size, enough for an experiment with all its faults.
const MAX_BODY_BYTES: usize = 64 * 1024;

/// A Content Security Policy that blocks all cross-origin resources.
const SECURITY_POLICY: &str = "default-src 'none'; connect-src 'self'; img-src data:; script-src 'self'; style-src 'self'; \
     frame-ancestors 'none'";

/// Serves the playground until the process exits.
pub(crate) fn play(args: &PlayArgs) -> anyhow::Result<ExitCode> {
    let dir = args.scenario_dir.dir.as_deref();
    let scenario = match &args.scenario {
        Some(selector) => Some(load::one(selector, dir, &Overrides::none())?.scenario),
        None => None,
    };
    let start = Start { scenario, set: load::point(&args.overrides)?, seed: args.seed };
    let playground = Playground::new(scenarios(dir)?, start)
        .map_err(|error| UsageError::new(error.to_string()))?;
    let router = Router::new()
        .fallback(handle)
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .with_state(Arc::new(playground));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let listener = listen(args.port).await?;
        out(&format!(
            "The playground is at http://{}/ (press Ctrl-C to stop)\n",
            listener.local_addr()?
        ))?;
        axum::serve(listener, router).await?;
        Ok(ExitCode::SUCCESS)
    })
}

/// Returns all scenarios, keyed by name. Warns about invalid or duplicate scenarios and skips them.
fn scenarios(dir: Option<&Path>) -> Result<BTreeMap<String, Scenario>, UsageError> {
    let (listed, wrong) = load::all(None, dir)?;
    for error in &wrong {
        complain(&format!("skipped: {error}"));
    }
    let mut all = BTreeMap::new();
    for Listed { scenario, .. } in listed {
        if all.contains_key(&scenario.name) {
            complain(&format!(
                "several scenarios are named {:?}: the page offers only one of them",
                scenario.name
            ));
            continue;
        }
        all.insert(scenario.name.clone(), scenario);
    }
    Ok(all)
}

/// Binds to `port` on localhost. Without a port, tries the default and falls back to an ephemeral
/// port.
async fn listen(port: Option<u16>) -> anyhow::Result<TcpListener> {
    if let Some(port) = port {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
        return listener.with_context(|| format!("--port {port}"));
    }
    match TcpListener::bind((Ipv4Addr::LOCALHOST, PORT)).await {
        Ok(listener) => Ok(listener),
        Err(_) => Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?),
    }
}

/// Passes a request to the playground on the blocking thread pool.
async fn handle(
    State(playground): State<Arc<Playground>>,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> impl IntoResponse {
    let response = if is_from_this_page(&headers) {
        let done = tokio::task::spawn_blocking(move || playground.respond(uri.path(), &body)).await;
        done.unwrap_or_else(|error| {
            Response::error(500, &format!("The simulator has crashed: {error}"))
        })
    } else {
        Response::error(403, "cross-origin requests are not allowed")
    };
    let status =
        StatusCode::from_u16(response.status).expect("the playground uses HTTP status codes");
    let headers = [
        (header::CONTENT_TYPE, response.content_type),
        (header::CONTENT_SECURITY_POLICY, SECURITY_POLICY),
    ];
    (status, headers, response.body)
}

/// Returns whether a request is same-origin or comes from a non-browser client.
fn is_from_this_page(headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(header::HOST) else { return true };
    if !names_this_host(host) {
        return false;
    }
    let Some(origin) = headers.get(header::ORIGIN) else { return true };
    origin.as_bytes().strip_prefix(b"http://") == Some(host.as_bytes())
}

/// Returns whether the Host header is `localhost` or an IP address. Rejecting other names prevents
/// DNS rebinding attacks.
fn names_this_host(host: &HeaderValue) -> bool {
    let Ok(host) = host.to_str() else { return false };
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    name == "localhost" || name.parse::<IpAddr>().is_ok()
}
