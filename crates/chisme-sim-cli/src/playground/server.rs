//! The HTTP server of the playground. It accepts only requests of its own page.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use axum::{Json, Router};
use chisme_sim::Point;
use chisme_sim::scenario::Scenario;
use chisme_terminal::{UsageError, complain, out};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::net::TcpListener;

use super::experiment::{DETECTORS, Experiment};
use super::history::MAX_NODES;
use super::page;
use super::simulations::{MAX_DURATION, Simulations, changed};
use crate::args::{Overrides, PlayArgs};
use crate::scenarios::load::{self, Listed};

/// The port of the page, if it is free and the user names no other.
const PORT: u16 = 4790;

/// The maximum size of a request in bytes: an experiment with all its faults.
const MAX_BODY_BYTES: usize = 64 * 1024;

/// The scenario without faults. It has no name.
const QUIET: &str = r#"
why = "A cluster without faults."
expected = "All views stay right."
source = "none"
nodes = { count = 12 }
# The host of a killed process lives on, and closes its connections.
network = { port_unreachable = true }
"#;

/// The page loads nothing from elsewhere.
const SECURITY_POLICY: &str = "default-src 'none'; connect-src 'self'; img-src data:; script-src 'self'; style-src 'self'; \
     frame-ancestors 'none'";

/// Serves the page until the process ends.
pub(crate) fn play(args: &PlayArgs) -> anyhow::Result<ExitCode> {
    let quiet = Scenario::parse("", QUIET).context("the built-in scenario")?;
    let plain = match &args.scenario {
        None => quiet.clone(),
        Some(word) => {
            load::one(word, args.scenario_dir.dir.as_deref(), &Overrides::none())?.scenario
        }
    };
    let set = load::point(&args.overrides)?;
    let first = changed(&plain, &set).map_err(|error| UsageError::new(error.to_string()))?;
    if !is_playable(&first) {
        return Err(UsageError::new(format!(
            "the playground shows 3 to {MAX_NODES} nodes, without [swarm]: try --set nodes.count=24"
        ))
        .into());
    }
    let (others, wrong) = load::all(None, args.scenario_dir.dir.as_deref())?;
    for error in &wrong {
        complain(&format!("left out: {error}"));
    }
    let mut all = BTreeMap::new();
    for Listed { scenario, .. } in others {
        if all.contains_key(&scenario.name) {
            complain(&format!(
                "several scenarios are called {:?}: the page offers only one of them",
                scenario.name
            ));
            continue;
        }
        all.insert(scenario.name.clone(), scenario);
    }
    all.extend([quiet, plain].map(|scenario| (scenario.name.clone(), scenario)));
    let simulations = Simulations::new(all);
    let experiment = Experiment {
        scenario: first.name,
        set,
        nodes: first.nodes.count,
        seed: args.seed,
        detectors: vec![DETECTORS[0].name.to_owned()],
        faults: Vec::new(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let listener = listen(args.port).await?;
        out(&format!(
            "The playground is at http://{}/ (Ctrl-C ends it)\n",
            listener.local_addr()?
        ))?;
        axum::serve(listener, router(simulations, experiment)).await?;
        Ok(ExitCode::SUCCESS)
    })
}

fn is_playable(scenario: &Scenario) -> bool {
    scenario.swarm.is_none() && (3..=MAX_NODES).contains(&scenario.nodes.count)
}

/// Listens at the port that the user names, or at the usual one, or at any if that is taken.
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

fn router(simulations: Simulations, experiment: Experiment) -> Router {
    let simulations = Arc::new(simulations);
    let mut scenarios = Vec::new();
    for scenario in simulations.scenarios() {
        let Ok(first) = changed(scenario, &Point::new()) else { continue };
        if is_playable(&first) {
            let why = first.why.split_whitespace().collect::<Vec<_>>().join(" ");
            scenarios.push(json!({ "name": first.name, "nodes": first.nodes.count, "why": why }));
        }
    }
    let offer = page::offer(&experiment, &scenarios, MAX_DURATION);
    Router::new()
        .route("/", file("text/html; charset=utf-8", page::PAGE))
        .route("/play.css", file("text/css", page::STYLE))
        .route("/history.js", file("text/javascript", page::HISTORY))
        .route("/picture.js", file("text/javascript", page::PICTURE))
        .route("/play.js", file("text/javascript", page::PLAY))
        .route("/offer", get(async move || Json(offer)))
        .route(
            "/run",
            post(async |State(all): State<Arc<Simulations>>, body: String| {
                compute(&body, move |request| Ok(Json(all.history(request)?))).await
            }),
        )
        .route(
            "/scenario",
            post(async |State(all): State<Arc<Simulations>>, body: String| {
                compute(&body, move |experiment| all.save(&experiment)).await
            }),
        )
        .route(
            "/report",
            post(async |State(all): State<Arc<Simulations>>, body: String| {
                compute(&body, move |request| all.report(request)).await
            }),
        )
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .layer(middleware::from_fn(async |request: Request, next: Next| {
            if is_from_this_page(request.headers()) {
                next.run(request).await
            } else {
                problem(StatusCode::FORBIDDEN, "only the page of this address may ask")
            }
        }))
        .with_state(simulations)
}

/// Returns a file of the page.
fn file(kind: &'static str, text: &'static str) -> MethodRouter<Arc<Simulations>> {
    get(async move || {
        let kind = (header::CONTENT_TYPE, kind);
        ([kind, (header::CONTENT_SECURITY_POLICY, SECURITY_POLICY)], text)
    })
}

/// Returns whether a request comes from this page, or from a program that is not a browser.
fn is_from_this_page(headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(header::HOST) else { return true };
    if !names_this_host(host) {
        return false;
    }
    let Some(origin) = headers.get(header::ORIGIN) else { return true };
    origin.as_bytes().strip_prefix(b"http://") == Some(host.as_bytes())
}

/// Returns whether a client has addressed this host and not a name in the DNS. Another page can let its own name lead to
/// this host, to read what the playground answers.
fn names_this_host(host: &HeaderValue) -> bool {
    let Ok(host) = host.to_str() else { return false };
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    name == "localhost" || name.parse::<IpAddr>().is_ok()
}

/// Returns the answer to a request that failed.
fn problem(status: StatusCode, error: impl Into<String>) -> Response {
    (status, Json(json!({ "error": error.into() }))).into_response()
}

/// Reads a request in JSON, and works on it in a thread of its own.
async fn compute<T: DeserializeOwned + Send + 'static, A: IntoResponse + Send + 'static>(
    body: &str,
    work: impl FnOnce(T) -> anyhow::Result<A> + Send + 'static,
) -> Response {
    let request = match serde_json::from_str(body) {
        Ok(request) => request,
        Err(error) => return problem(StatusCode::BAD_REQUEST, error.to_string()),
    };
    let done = tokio::task::spawn_blocking(move || work(request)).await;
    match done.context("the simulator has panicked").flatten() {
        Ok(answer) => answer.into_response(),
        Err(error) => problem(StatusCode::UNPROCESSABLE_ENTITY, format!("{error:#}")),
    }
}
