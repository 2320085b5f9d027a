//! Turns errors into responses with a status code and a JSON body.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use chisme::{ChangeError, RecordError, Stopped};
use serde::Serialize;

use crate::agent::catalog::Unavailable;
use crate::agent::registry::ServiceError;
use crate::api::problem::Problem;
use crate::process::panics::Panicked;

/// Returns an error response.
pub(crate) fn problem(status: StatusCode, error: impl Into<String>) -> Response {
    (status, Json(Problem { error: error.into() })).into_response()
}

pub(super) fn invalid(error: impl ToString) -> Response {
    problem(StatusCode::UNPROCESSABLE_ENTITY, error.to_string())
}

pub(super) fn changed(result: Result<(), ChangeError>) -> Response {
    match result {
        Ok(()) => Json(()).into_response(),
        Err(ChangeError::Record(error @ RecordError::NotRegistered(_))) => {
            problem(StatusCode::NOT_FOUND, error.to_string())
        }
        Err(ChangeError::Stopped(stopped)) => or_stopped::<()>(Err(stopped)),
        Err(error) => invalid(error),
    }
}

pub(super) fn service_changed(result: Result<(), ServiceError>) -> Response {
    match result {
        Ok(()) => changed(Ok(())),
        Err(ServiceError::Change(error)) => changed(Err(error)),
        Err(error) => problem(StatusCode::CONFLICT, error.to_string()),
    }
}

pub(super) fn or_stopped<T: Serialize>(answer: Result<T, Stopped>) -> Response {
    match answer {
        Ok(answer) => Json(answer).into_response(),
        Err(stopped) => problem(StatusCode::SERVICE_UNAVAILABLE, stopped.to_string()),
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
