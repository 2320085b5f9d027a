//! Lists leaders, and lets client programs run as candidates in leader elections.

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

use super::services::MAX_OWNER_BYTES;
use crate::agent::candidacies::CandidacyError;
#[cfg(test)]
use crate::api::leaders::Role;
use crate::api::leaders::{CandidacyRequest, Job};
use crate::api::services::Owner;
use crate::http::errors::{invalid, problem};
use crate::http::handler_state::HandlerState;
use crate::http::json_body::JsonBody;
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
/// `owner` is required. Repeat the same request five times a second. A leader must stop its work within half a second of any
/// response other than `leading`, and at the latest 2.5 s after sending the last request that returned `leading`.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/leaders/{name}",
    params(("name" = String, Path, description = "The name of the job."), Owner),
    request_body = CandidacyRequest,
    responses(
        (status = 200, description = "The role of the candidate", body = Role),
        Malformed, Forbidden, Held, Invalid, Unavailable,
    ),
))]
pub(crate) async fn renew(
    State(shared): State<HandlerState>,
    Path(job): Path<String>,
    Query(Owner { owner }): Query<Owner>,
    JsonBody(request): JsonBody<CandidacyRequest>,
) -> Response {
    let owner = owner.unwrap_or_default();
    if !(1..=MAX_OWNER_BYTES).contains(&owner.len()) {
        return invalid(format!(
            "a candidate needs ?owner= with a random string of at most {MAX_OWNER_BYTES} bytes"
        ));
    }
    match shared.agent.candidacies.renew(&job, request.max_candidates, &owner) {
        Ok(role) => Json(role).into_response(),
        Err(error @ CandidacyError::Held(_)) => problem(StatusCode::CONFLICT, error.to_string()),
        Err(error) if error.is_temporary() => {
            problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
        }
        Err(error) => invalid(error),
    }
}

/// End a candidacy. Stop the work first.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/leaders/{name}",
    params(("name" = String, Path, description = "The name of the job."), Owner),
    responses(Done, Forbidden),
))]
pub(crate) async fn resign(
    State(shared): State<HandlerState>,
    Path(job): Path<String>,
    Query(Owner { owner }): Query<Owner>,
) -> Json<()> {
    shared.agent.candidacies.resign(&job, &owner.unwrap_or_default()).await;
    Json(())
}
