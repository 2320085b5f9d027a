//! Lists leaders and lets client programs run as candidates in leader elections.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use hyper::upgrade::OnUpgrade;

use crate::agent::catalog;
use crate::api::leaders::{CANDIDACY_PROTOCOL, CandidacyRequest, Job};
#[cfg(test)]
use crate::api::status::Problem;
use crate::http::errors::{invalid, problem};
use crate::http::extract::{HandlerState, JsonBody};
#[cfg(test)]
use crate::http::openapi::responses::{Forbidden, Malformed, Unavailable};
use crate::http::server::upgraded_socket;

/// List the jobs that have candidates, with their leaders.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/leaders",
    responses((status = 200, description = "The jobs, sorted by name", body = Vec<Job>), Unavailable),
))]
pub(crate) async fn jobs(State(shared): State<HandlerState>) -> Response {
    let cluster = &shared.agent.cluster;
    if let Err(why) = cluster.readiness() {
        return catalog::Unavailable::NotReady(why).into_response();
    }
    let jobs: Vec<Job> = cluster.jobs().into_iter().map(Job::from).collect();
    Json(jobs).into_response()
}

/// Become a candidate for a job, for as long as this connection is open. Unix socket only.
///
/// Send `Connection: upgrade` and `Upgrade: chisme-candidacy`. The connection then carries lines of
/// JSON. The agent sends a `Role` first, and then one for each `Action`. Send `campaign` or `renew`
/// every 200 ms, or every 80 ms for a lease of 1 s.
///
/// A term ends `time_left_ms` after you sent the last action that returned `leading`, or when you
/// are `deposed`. Stop the work within `stop_time_ms` from then. A closed connection does not
/// shorten the term.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/leaders/{name}",
    params(("name" = String, Path, description = "The name of the job.")),
    request_body = CandidacyRequest,
    responses(
        (status = 101, description = "The connection now carries the candidacy"),
        (status = 426, description = "The request lacks the `Upgrade` header", body = Problem),
        Malformed, Forbidden,
    ),
))]
pub(crate) async fn candidacy(
    State(shared): State<HandlerState>,
    Path(job): Path<String>,
    headers: HeaderMap,
    upgrade: Option<Extension<OnUpgrade>>,
    JsonBody(request): JsonBody<CandidacyRequest>,
) -> Response {
    let protocol = [(header::CONNECTION, "upgrade"), (header::UPGRADE, CANDIDACY_PROTOCOL)];
    let is_wanted = headers.get(header::UPGRADE).is_some_and(|name| name == CANDIDACY_PROTOCOL);
    let Some(Extension(upgrade)) = upgrade.filter(|_| is_wanted) else {
        let error = format!("a candidacy needs the header Upgrade: {CANDIDACY_PROTOCOL}");
        return (protocol, problem(StatusCode::UPGRADE_REQUIRED, error)).into_response();
    };
    if request.start_timeout == Some(Duration::ZERO) {
        return invalid("a start_timeout of 0s would always expire: give a longer one, or omit it");
    }
    tokio::spawn(async move {
        let served = match upgraded_socket(upgrade).await {
            Ok(socket) => shared.agent.candidacies.serve(&job, request, socket).await,
            Err(error) => Err(error),
        };
        if let Err(error) = served {
            tracing::debug!(%error, job, "a candidate's connection failed");
        }
    });
    (StatusCode::SWITCHING_PROTOCOLS, protocol).into_response()
}
