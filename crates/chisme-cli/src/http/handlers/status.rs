//! Serves the status page, the readiness and liveness probes, the metrics and the status report.

use axum::Json;
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use chisme::internal::{MemberExt, Subject};
use chisme::{Cluster, NodeState, Stopped};
use tokio::task::JoinSet;

use crate::agent::status::gauges;
use crate::api::health::Health;
use crate::api::status::{Readiness, ReadinessQuery, StatusReport};
use crate::http::access::Access;
use crate::http::errors::or_stopped;
use crate::http::extract::HandlerState;
#[cfg(test)]
use crate::http::openapi::responses::Unavailable;
use crate::process::panics::{self, Panicked};
use crate::services::desired::findings::CheckOutput;

/// The status page of the agent and its cluster.
const PAGE: &str = include_str!("../page.html");

/// Restricts the page's requests to this agent.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; connect-src 'self'; img-src data:; script-src 'unsafe-inline'; \
     style-src 'unsafe-inline'; frame-ancestors 'none'";

/// Readiness probe: whether the agent has joined the cluster, or is its first node.
#[cfg_attr(test, utoipa::path(
    get, path = "/ready",
    params(ReadinessQuery),
    responses(
        (status = 200, description = "The agent is ready", body = Readiness),
        (status = 503, description = "The agent is not ready", body = Readiness),
    ),
))]
pub(crate) async fn ready(
    State(shared): State<HandlerState>,
    Query(query): Query<ReadinessQuery>,
) -> Response {
    let (status, reason) = match readiness(&shared.agent.cluster, query.candidate) {
        Ok(reason) => (StatusCode::OK, reason.to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason),
    };
    (status, Json(Readiness { ready: status.is_success(), reason })).into_response()
}

/// Returns why the agent is ready, or why it is not.
fn readiness(cluster: &Cluster, job: Option<String>) -> Result<&'static str, String> {
    cluster.readiness().map_err(|why| why.to_string())?;
    if let Some(job) = job.map(Subject::Job) {
        return match cluster.snapshot().local().record().candidacies().get(&job) {
            Some(candidate) if candidate.is_voting => Ok("the candidate can vote"),
            Some(_) => Err(format!("the candidate for {job} waits for one lease before it votes")),
            None => Err(format!("this agent has no candidate for {job}")),
        };
    }
    match cluster.state() {
        NodeState::First => Ok("the node is the first of its cluster"),
        _ => Ok("the node has joined the cluster"),
    }
}

/// The status page: members, services, jobs, seeds and events.
#[cfg_attr(test, utoipa::path(
    get, path = "/",
    responses((status = 200, description = "HTML", body = String, content_type = "text/html")),
))]
pub(crate) async fn page() -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
    ];
    (headers, PAGE).into_response()
}

/// Prometheus metrics.
#[cfg_attr(test, utoipa::path(
    get, path = "/metrics",
    responses((status = 200, description = "Metrics in the Prometheus text format", body = String)),
))]
pub(crate) async fn metrics(State(shared): State<HandlerState>) -> Result<Response, Panicked> {
    let report = report(shared.clone()).await?;
    let mut text = shared.agent.metrics.render();
    let cluster = &shared.agent.cluster;
    if let Ok(report) = report
        && let Ok(diagnostics) = cluster.diagnostics().await
    {
        let state = shared.agent.registry.state();
        text += &gauges::render(&report, &diagnostics.warnings, &state, cluster);
    }
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response())
}

/// Liveness probe, with the node's connectivity.
///
/// The status is 200 as long as the agent is running, even if it is cut off.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/health",
    responses((status = 200, description = "The node's connectivity", body = Health)),
))]
pub(crate) async fn health(State(shared): State<HandlerState>) -> Json<Health> {
    Json(Health::of(&shared.agent.cluster))
}

/// The status report: seeds, keys, notices, rejected datagrams and counters.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/status",
    responses((status = 200, description = "The status report", body = StatusReport), Unavailable),
))]
pub(crate) async fn status(State(shared): State<HandlerState>) -> Result<Response, Panicked> {
    let access = shared.access;
    let mut report = report(shared).await?;
    if let Ok(report) = &mut report
        && access != Access::Full
    {
        // Hide key IDs from network clients, since they allow brute-forcing a weak cookie offline.
        report.keys.clear();
    }
    Ok(or_stopped(report))
}

/// Builds the status report, for one request at a time.
async fn report(shared: HandlerState) -> Result<Result<StatusReport, Stopped>, Panicked> {
    // Take the lock in a separate task so that it is not held while this request waits for its turn
    // on the worker. The `JoinSet` aborts the task if the request is dropped.
    let mut task = JoinSet::new();
    task.spawn(panics::isolate_async(async move {
        let _reporting = shared.reporting.lock().await;
        let output =
            if shared.access == Access::Full { CheckOutput::Shown } else { CheckOutput::Hidden };
        shared.agent.report(output).await
    }));
    let Some(Ok(report)) = task.join_next().await else { return Err(Panicked) };
    report
}
