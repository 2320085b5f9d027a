//! Lists, adds, activates and revokes the keys of the cluster.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{FromRequest, Path, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use chisme::internal::ClusterExt;
use chisme::keyring::{KeyId, MemberKeys};
use chisme::{Cookie, ErrorKind};
use serde::Serialize;
use zeroize::Zeroize;

use crate::api::keys::{AddedKey, KeyStep, MemberKeysRow, NewKey};
use crate::http::errors::{invalid, problem};
use crate::http::extract::{HandlerState, JsonBody};
#[cfg(test)]
use crate::http::openapi::responses::{Forbidden, Invalid, Malformed, Unavailable};

/// Extracts the body of an add-key request. The body may contain a cookie, so its buffer is
/// zeroized and never quoted in errors.
pub(crate) struct Secret(NewKey);

impl<S: Send + Sync> FromRequest<S> for Secret {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        let bytes = Bytes::from_request(request, state).await;
        let bytes = bytes.map_err(IntoResponse::into_response)?;
        let new = serde_json::from_slice(&bytes);
        if let Ok(mut bytes) = bytes.try_into_mut() {
            bytes.zeroize();
        }
        let expected = r#"expected {"cookie": TEXT}, or {} for a random cookie"#;
        new.map(Self).map_err(|_| problem(StatusCode::BAD_REQUEST, expected))
    }
}

fn key_rows(members: Vec<MemberKeys>) -> Vec<MemberKeysRow> {
    members.into_iter().map(MemberKeysRow::from).collect()
}

/// List the keys of all members.
///
/// Like all key requests, this is only allowed on the Unix socket.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/keys",
    responses((status = 200, description = "The keys of all members", body = Vec<MemberKeysRow>), Forbidden, Unavailable),
))]
pub(crate) async fn keys(State(shared): State<HandlerState>) -> Response {
    keys_answer(shared.agent.cluster.unchecked_keyring().list().await.map(key_rows))
}

/// Install the key of a cookie on all members.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/keys",
    request_body = NewKey,
    responses(
        (status = 200, description = "The key ID, and the keys of all members", body = AddedKey),
        Malformed, Forbidden, Invalid, Unavailable,
    ),
))]
pub(crate) async fn add_key(State(shared): State<HandlerState>, Secret(new): Secret) -> Response {
    let cookie = match &new.cookie {
        Some(text) => match Cookie::new(&text.0) {
            Ok(cookie) => cookie,
            Err(error) => return invalid(error),
        },
        None => {
            // This agent must save the generated cookie, so check that it can overwrite its cookie
            // file.
            let file = shared.agent.cookie_file.lock();
            if let Some(why) = file.sharing_conflict() {
                return invalid(format!("{why}: use a separate file for each cluster"));
            }
            Cookie::random()
        }
    };
    let added = shared.agent.cluster.unchecked_keyring().add(cookie).await;
    keys_answer(
        added.map(|(key, members)| AddedKey { key: key.to_string(), members: key_rows(members) }),
    )
}

/// Change how all members use a key.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/keys/{key}",
    params(("key" = String, Path, description = "The key ID, as shown in the status report.")),
    request_body = KeyStep,
    responses(
        (status = 200, description = "The keys of all members", body = Vec<MemberKeysRow>),
        Malformed, Forbidden, Invalid, Unavailable,
    ),
))]
pub(crate) async fn use_key(
    State(shared): State<HandlerState>,
    Path(key): Path<String>,
    JsonBody(step): JsonBody<KeyStep>,
) -> Response {
    let key: KeyId = match key.parse() {
        Ok(key) => key,
        Err(error) => return invalid(error),
    };
    let cluster = &shared.agent.cluster;
    let members = match step {
        KeyStep::Accept => cluster.unchecked_keyring().share(key).await,
        KeyStep::Seal => cluster.unchecked_keyring().use_key(key).await,
        KeyStep::Only => cluster.unchecked_keyring().use_only(key).await,
    };
    keys_answer(members.map(key_rows))
}

/// Revoke a key on all members.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/keys/{key}",
    params(("key" = String, Path, description = "The key ID, as shown in the status report.")),
    responses(
        (status = 200, description = "The keys of all members", body = Vec<MemberKeysRow>),
        Forbidden, Invalid, Unavailable,
    ),
))]
pub(crate) async fn revoke_key(
    State(shared): State<HandlerState>,
    Path(key): Path<String>,
) -> Response {
    match key.parse::<KeyId>() {
        Ok(key) => {
            keys_answer(shared.agent.cluster.unchecked_keyring().revoke(key).await.map(key_rows))
        }
        Err(error) => invalid(error),
    }
}

fn keys_answer<T: Serialize>(answer: Result<T, chisme::Error>) -> Response {
    match answer {
        Ok(answer) => Json(answer).into_response(),
        Err(error) if matches!(error.kind(), ErrorKind::Stopped | ErrorKind::Busy) => {
            problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
        }
        Err(error) => invalid(error),
    }
}
