//! Lists leaders and lets client programs run as candidates in leader elections.

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

use super::services::MAX_HOLDER_BYTES;
use crate::agent::candidacies::RenewError;
#[cfg(test)]
use crate::api::leaders::Role;
use crate::api::leaders::{CandidacyRequest, Candidate, Job};
use crate::http::errors::{invalid, problem};
use crate::http::extract::{HandlerState, JsonBody};
#[cfg(test)]
use crate::http::openapi::responses::{Done, Forbidden, Held, Invalid, Malformed, Unavailable};

/// List the jobs that have candidates, with their leaders.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/leaders",
    responses((status = 200, description = "The jobs, sorted by name", body = Vec<Job>), Unavailable),
))]
pub(crate) async fn jobs(State(shared): State<HandlerState>) -> Response {
    if let Err(unavailable) = shared.agent.catalog.listing() {
        return unavailable.into_response();
    }
    let jobs: Vec<Job> = shared.agent.cluster.jobs().into_iter().map(Job::from).collect();
    Json(jobs).into_response()
}

/// Become a candidate for a job, or renew the candidacy.
///
/// `holder` is required. Repeat the same request every 200 ms, or every 80 ms for a lease of 1 s.
/// While the candidate waits, the agent holds each request for that long. A waiting candidacy ends
/// one lease after its last request, and after 2.5 s at the latest.
///
/// A term ends `time_left_ms` after you sent the last request that returned `leading`, or with any
/// other response. Stop the work within `stop_time_ms` from then.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/leaders/{name}",
    params(("name" = String, Path, description = "The name of the job."), Candidate),
    request_body = CandidacyRequest,
    responses(
        (status = 200, description = "The role of the candidate", body = Role),
        Malformed, Forbidden, Held, Invalid, Unavailable,
    ),
))]
pub(crate) async fn renew(
    State(shared): State<HandlerState>,
    Path(job): Path<String>,
    Query(Candidate { holder, .. }): Query<Candidate>,
    JsonBody(request): JsonBody<CandidacyRequest>,
) -> Response {
    let Some(holder) = valid(holder) else { return missing_holder() };
    let service =
        request.service.as_ref().and_then(|id| shared.agent.registry.state().health_of(id));
    match shared.agent.candidacies.renew(&job, &holder, &request, service).await {
        Ok(role) => Json(role).into_response(),
        Err(error @ RenewError::Held(_)) => problem(StatusCode::CONFLICT, error.to_string()),
        Err(error) if error.is_temporary() => {
            problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
        }
        Err(error) => invalid(error),
    }
}

/// End a candidacy, or only one term. Stop the work first.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/leaders/{name}",
    params(("name" = String, Path, description = "The name of the job."), Candidate),
    responses(Done, Forbidden, Invalid),
))]
pub(crate) async fn resign(
    State(shared): State<HandlerState>,
    Path(job): Path<String>,
    Query(Candidate { holder, term }): Query<Candidate>,
) -> Response {
    let Some(holder) = valid(holder) else { return missing_holder() };
    shared.agent.candidacies.resign(&job, &holder, term);
    Json(()).into_response()
}

fn valid(holder: Option<String>) -> Option<String> {
    holder.filter(|holder| (1..=MAX_HOLDER_BYTES).contains(&holder.len()))
}

fn missing_holder() -> Response {
    invalid(format!(
        "a candidate needs ?holder= with a random string of at most {MAX_HOLDER_BYTES} bytes"
    ))
}
