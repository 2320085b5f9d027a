//! Reloads the agent's configuration.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

use crate::http::errors::problem;
use crate::http::extract::HandlerState;
#[cfg(test)]
use crate::http::openapi::responses::{Forbidden, Unavailable};

/// Reload the configuration, like SIGHUP. Allowed on the Unix socket only.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/reload",
    responses(
        (status = 200, description = "The configuration was applied", body = crate::api::reload::Reloaded),
        (status = 409, description = "The configuration is invalid, and nothing has changed", body = crate::api::status::Problem),
        Forbidden,
        Unavailable,
    ),
))]
pub(crate) async fn reload(State(shared): State<HandlerState>) -> Response {
    match shared.agent.reload.request().await {
        Some(Ok(reloaded)) => Json(reloaded).into_response(),
        Some(Err(error)) => {
            problem(StatusCode::CONFLICT, format!("the agent keeps its current settings: {error}"))
        }
        None => problem(StatusCode::SERVICE_UNAVAILABLE, "the agent is stopping"),
    }
}
