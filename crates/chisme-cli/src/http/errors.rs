//! Turns errors into responses with a status code and a JSON body.

use axum::http::StatusCode;
use axum::http::header::RETRY_AFTER;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use chisme::Stopped;
use chisme::internal::RecordError;
use serde::Serialize;

use crate::agent::catalog::Unavailable;
use crate::api::status::Problem;
use crate::process::panics::Panicked;
use crate::services::desired::change::Refusal;
use crate::services::registry::handle::RegistryError;

/// Builds a JSON error response. The error is also attached as a response extension so that
/// `refusal_log` can read it.
pub(crate) fn problem(status: StatusCode, error: impl Into<String>) -> Response {
    let problem = Problem { error: error.into() };
    (status, Extension(problem.clone()), Json(problem)).into_response()
}

pub(super) fn invalid(error: impl ToString) -> Response {
    problem(StatusCode::UNPROCESSABLE_ENTITY, error.to_string())
}

pub(super) fn changed(result: Result<(), RegistryError>) -> Response {
    result.map(Json).into_response()
}

pub(super) fn or_stopped<T: Serialize>(answer: Result<T, Stopped>) -> Response {
    match answer {
        Ok(answer) => Json(answer).into_response(),
        Err(stopped) => problem(StatusCode::SERVICE_UNAVAILABLE, stopped.to_string()),
    }
}

impl IntoResponse for RegistryError {
    fn into_response(self) -> Response {
        let status = match &self {
            Self::Refused(refusal) => status_of(refusal),
            Self::NotSaved(_) => StatusCode::INSUFFICIENT_STORAGE,
            Self::Panicked(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let response = problem(status, self.to_string());
        if matches!(self, Self::Refused(Refusal::OtherLeaseInDoubt(_))) {
            return ([(RETRY_AFTER, "1")], response).into_response();
        }
        response
    }
}

const fn status_of(refusal: &Refusal) -> StatusCode {
    match refusal {
        Refusal::Held { .. }
        | Refusal::Permanent(_)
        | Refusal::NotOnlyHolder(_)
        | Refusal::OtherLeaseInDoubt(_)
        | Refusal::TooManyLeases(_) => StatusCode::CONFLICT,
        Refusal::UnknownCheck(_) | Refusal::Record(RecordError::NotRegistered(_)) => {
            StatusCode::NOT_FOUND
        }
        Refusal::NoTtl(_) | Refusal::TooManyChecks => StatusCode::BAD_REQUEST,
        Refusal::Leaving => StatusCode::SERVICE_UNAVAILABLE,
        Refusal::Record(_) => StatusCode::UNPROCESSABLE_ENTITY,
    }
}

impl IntoResponse for Unavailable {
    fn into_response(self) -> Response {
        problem(StatusCode::SERVICE_UNAVAILABLE, self.to_string())
    }
}

impl IntoResponse for Panicked {
    fn into_response(self) -> Response {
        problem(StatusCode::INTERNAL_SERVER_ERROR, self.to_string())
    }
}
