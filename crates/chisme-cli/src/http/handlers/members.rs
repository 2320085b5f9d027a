//! Handlers for the member list and for connect, ping, forget, refresh, leave and block requests.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use chisme::internal::{ClusterExt, Seed};
use chisme::{MemberState, NodeName, Snapshot};

use crate::api::json;
use crate::api::member_names;
use crate::api::members::{
    BlockRequest, ConnectAnswer, ConnectRequest, ContactRow, ForgetRequest, PingAnswer, PingRequest,
};
use crate::http::errors::{invalid, or_stopped, problem};
use crate::http::extract::{HandlerState, JsonBody, NoFilter};
use crate::http::json_list::list;
#[cfg(test)]
use crate::http::openapi::responses::{Done, Forbidden, Invalid, Malformed, NotFound, Unavailable};
use crate::http::server::Connection;

/// List all members, including those that are down or have left.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/members",
    responses((status = 200, description = "The members", body = Vec<json::Member>)),
))]
pub(crate) async fn members(State(shared): State<HandlerState>, _: NoFilter) -> Response {
    let snapshot = shared.agent.cluster.snapshot();
    let keys = (0..snapshot.members().len() + snapshot.departed().len()).collect();
    list(&shared.agent.cluster, snapshot, keys, |snapshot, index| {
        let member = snapshot.members().iter().chain(snapshot.departed()).nth(index)?;
        Some(json::Member::from(member.clone()))
    })
}

/// List the names of the other nodes that are up.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/nodes",
    responses((status = 200, description = "The names", body = Vec<String>)),
))]
pub(crate) async fn nodes(State(shared): State<HandlerState>, _: NoFilter) -> Response {
    let snapshot = shared.agent.cluster.snapshot();
    let keys = (0..snapshot.members().len()).collect();
    list(&shared.agent.cluster, snapshot, keys, |snapshot, index: usize| {
        let member = &snapshot.members()[index];
        if member.is_local { None } else { Some(member.name.to_string()) }
    })
}

/// Connect to a peer now.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/connect",
    request_body = ConnectRequest,
    responses((status = 200, description = "The result", body = ConnectAnswer), Malformed, Forbidden, Invalid),
))]
pub(crate) async fn connect(
    State(shared): State<HandlerState>,
    JsonBody(request): JsonBody<ConnectRequest>,
) -> Response {
    if let Err(error) = request.peer.parse::<Seed>() {
        return invalid(error);
    }
    let answer = match shared.agent.cluster.try_connect(&request.peer).await {
        Ok(report) => ConnectAnswer {
            connected: report.joined(),
            contacts: report.contacts.iter().map(ContactRow::of).collect(),
            error: None,
        },
        Err(error) => ConnectAnswer {
            connected: false,
            contacts: Vec::new(),
            error: Some(chisme_terminal::with_causes(&error)),
        },
    };
    Json(answer).into_response()
}

/// Measure the round-trip time to a member.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/ping",
    request_body = PingRequest,
    responses((status = 200, description = "The result", body = PingAnswer), Malformed, Forbidden, NotFound, Invalid),
))]
pub(crate) async fn ping(
    State(shared): State<HandlerState>,
    JsonBody(request): JsonBody<PingRequest>,
) -> Response {
    let name = match find_member(&shared.agent.cluster.snapshot(), &request.name) {
        Ok(name) => name,
        Err(error) => return error.into_response(),
    };
    if name == *shared.agent.cluster.name() {
        let error = Some(format!("{name} is this node itself"));
        return Json(PingAnswer { rtt_ns: None, error }).into_response();
    }
    let answer = match shared.agent.cluster.ping(name.as_str()).await {
        Ok(rtt) => PingAnswer {
            rtt_ns: Some(u64::try_from(rtt.as_nanos()).unwrap_or(u64::MAX)),
            error: None,
        },
        Err(error) => {
            PingAnswer { rtt_ns: None, error: Some(chisme_terminal::with_causes(&error)) }
        }
    };
    Json(answer).into_response()
}

/// Remove a down member from the cluster for good.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/forget",
    request_body = ForgetRequest,
    responses(Done, Malformed, Forbidden, NotFound, Invalid, Unavailable),
))]
pub(crate) async fn forget(
    State(shared): State<HandlerState>,
    Extension(connection): Extension<Connection>,
    JsonBody(request): JsonBody<ForgetRequest>,
) -> Response {
    let name = match find_member(&shared.agent.cluster.snapshot(), &request.name) {
        Ok(name) => name,
        Err(error @ LookupError::Unknown(_)) => {
            return problem(StatusCode::NOT_FOUND, format!("{error}. {WHERE_TO_FORGET}"));
        }
        Err(error) => return error.into_response(),
    };
    match shared.agent.cluster.forget(&name).await {
        Ok(true) => {
            tracing::info!("forgetting {name}: requested from {}", connection.source);
            Json(()).into_response()
        }
        Ok(false) => problem(
            StatusCode::NOT_FOUND,
            format!("{name} is not down in this agent's list. {WHERE_TO_FORGET}"),
        ),
        Err(stopped) => or_stopped::<()>(Err(stopped)),
    }
}

const WHERE_TO_FORGET: &str = "Only an agent that lists a member as down can forget it, and a new or restarted agent knows no dead members: run this on a host whose agent has been running since before the member died";

#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error("no member is named {0:?}: `chisme members` lists the names")]
    Unknown(String),
    #[error("several members match, such as {0} and {1}: use the full name")]
    Ambiguous(NodeName, NodeName),
}

impl IntoResponse for LookupError {
    fn into_response(self) -> Response {
        match self {
            Self::Unknown(_) => problem(StatusCode::NOT_FOUND, self.to_string()),
            Self::Ambiguous(..) => invalid(self),
        }
    }
}

fn find_member(snapshot: &Snapshot, text: &str) -> Result<NodeName, LookupError> {
    let members = snapshot.members().iter().chain(snapshot.departed());
    // A member that has left must not make the name of its replacement ambiguous.
    let present = members.clone().filter(|member| member.state != MemberState::Left);
    let mut found = member_names::find(text, present, |member| member.name.as_str());
    if found.is_empty() {
        found = member_names::find(text, members, |member| member.name.as_str());
    }
    match found[..] {
        [] => Err(LookupError::Unknown(text.to_owned())),
        [member] => Ok(member.name.clone()),
        [one, other, ..] => Err(LookupError::Ambiguous(one.name.clone(), other.name.clone())),
    }
}

/// Resolve the seeds now.
#[cfg_attr(
    test,
    utoipa::path(post, path = "/v1/refresh", responses(Done, Forbidden, Unavailable),)
)]
pub(crate) async fn refresh(State(shared): State<HandlerState>) -> Response {
    or_stopped(shared.agent.cluster.refresh_seeds().await)
}

/// Leave the cluster and stop the agent.
///
/// Unlike after SIGTERM, the other agents do not expect a restart, and drop its services at once.
#[cfg_attr(test, utoipa::path(post, path = "/v1/leave", responses(Done, Forbidden),))]
pub(crate) async fn leave(
    State(shared): State<HandlerState>,
    Extension(connection): Extension<Connection>,
) -> Json<()> {
    tracing::info!("leaving the cluster: requested from {}", connection.source);
    // Spawn a task so that the leave completes even if the client disconnects.
    _ = tokio::spawn(async move { shared.agent.decommission().await }).await;
    Json(())
}

/// Injects a fault: drops all datagrams from and to these addresses.
pub(crate) async fn block(
    State(shared): State<HandlerState>,
    JsonBody(request): JsonBody<BlockRequest>,
) -> Response {
    tracing::warn!(addrs = ?request.addrs, "fault injection: blocking these addresses");
    or_stopped(shared.agent.cluster.block(request.addrs).await)
}
