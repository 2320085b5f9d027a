//! Maps each path of the API to a call of the library. `openapi.json` describes the same paths for users, and a test
//! compares the two.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::rejection::JsonRejection;
use axum::extract::{FromRequest, Path, Query, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use axum::{Json, Router};
use chisme::proto::{MAX_TOPIC_BYTES, PublishError as MessageError};
use chisme::seed::Seed;
use chisme::{
    ChangeError, ConnectError, Cookie, Health, KeyError, KeyId, MemberKeys, NodeName, PublishError,
    RecordEdit, RecordError, Stopped,
};
use rand::seq::SliceRandom;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;
use zeroize::Zeroize;

use super::consul;
use super::json_list::{InstanceKey, list};
use super::request_limits::{in_time, names_this_host, problem};
use super::schedule::schedule;
use crate::agent::checks::probe::{Check, CheckPlan};
use crate::agent::registry::ServiceError;
use crate::agent::state::AgentState;
use crate::api::wire::{
    AddedKey, BlockRequest, ConnectAnswer, ConnectRequest, ContactRow, EventsStart, ForgetRequest,
    KeyStep, MemberKeysRow, NewKey, Offer, Owner, PingAnswer, PingRequest, PublishRequest,
    Readiness, StatusChange, TagChanges,
};
use crate::process::panics::{self, Panicked};

/// How often a connection that follows events is written to, so that both sides notice when it is gone.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// The maximum length of the owner of a lease in bytes. The agent saves each owner for its next start.
const MAX_OWNER_BYTES: usize = 256;

/// The paths that only the Unix socket has.
const OWNER_ONLY: [&str; 2] = ["/v1/keys", "/v1/block"];

/// A node that meets nobody is ready after this time. It may be the first one, or the last one left.
const READY_ALONE: Duration = Duration::from_secs(10);

/// The description of this API in the format OpenAPI 3.1.
pub(crate) const OPENAPI: &str = include_str!("openapi.json");

/// A page that shows the agent and its cluster.
const PAGE: &str = include_str!("page.html");

/// The page may only ask this agent.
const POLICY: &str = "default-src 'none'; connect-src 'self'; img-src data:; script-src 'unsafe-inline'; \
     style-src 'unsafe-inline'; frame-ancestors 'none'";

/// The rights of the clients of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Everything. Only the user of the agent reaches the Unix socket.
    Owner,
    /// Read, and more if it is allowed.
    Network {
        /// Whether clients may change the cluster and the agent. They can never run commands, revoke keys or block
        /// addresses.
        may_write: bool,
        /// Whether only this host reaches the listener.
        is_local: bool,
    },
}

/// The state that the handlers share.
#[derive(Clone)]
struct Shared {
    agent: Arc<AgentState>,
    /// Held while the node is asked for its status, so that readers do not fill the node's request queue.
    reporting: Arc<Mutex<()>>,
    access: Access,
}

/// Returns the service for a listener.
pub(crate) fn router(agent: Arc<AgentState>, access: Access) -> Router {
    let mut router = consul::router(Arc::clone(&agent));
    for (path, methods) in routes() {
        router = router.route(path, methods);
    }
    router
        .fallback(async || problem(StatusCode::NOT_FOUND, "no such path: see /openapi.json"))
        .layer(middleware::from_fn(schedule))
        .layer(middleware::from_fn(in_time))
        .layer(middleware::from_fn(move |request: Request, next: Next| async move {
            match refusal(access, &request) {
                Some(why) => problem(StatusCode::FORBIDDEN, why),
                // Load balancers ask this way whether the agent is there.
                None if request.method() == Method::OPTIONS => {
                    StatusCode::NO_CONTENT.into_response()
                }
                None => next.run(request).await,
            }
        }))
        .with_state(Shared { agent, reporting: Arc::default(), access })
}

/// Returns all paths of the router, with parameters as `openapi.json` writes them.
pub(crate) fn paths() -> Vec<String> {
    let own = routes().into_iter().map(|(path, _)| path);
    let all = own.chain(consul::routes().into_iter().map(|(path, _)| path));
    all.map(|path| path.replace("{*", "{")).collect()
}

fn routes() -> Vec<(&'static str, MethodRouter<Shared>)> {
    vec![
        ("/", get(page)),
        ("/ready", get(ready)),
        ("/metrics", get(metrics)),
        ("/openapi.json", get(async || ([(header::CONTENT_TYPE, "application/json")], OPENAPI))),
        ("/v1/health", get(health)),
        ("/v1/status", get(status)),
        ("/v1/members", get(members)),
        ("/v1/nodes", get(nodes)),
        ("/v1/events", get(events)),
        ("/v1/services", get(services)),
        ("/v1/services/{*name}", axum::routing::put(register).patch(set_status).delete(deregister)),
        ("/v1/instances/{*name}", get(instances)),
        ("/v1/tags", get(tags).put(set_tags).patch(change_tags)),
        ("/v1/messages/{*name}", get(messages).post(publish)),
        ("/v1/connect", post(connect)),
        ("/v1/ping", post(ping)),
        ("/v1/forget", post(forget)),
        ("/v1/refresh", post(refresh)),
        ("/v1/leave", post(leave)),
        ("/v1/block", post(block)),
        ("/v1/keys", get(keys).post(add_key)),
        ("/v1/keys/{key}", axum::routing::put(use_key).delete(revoke_key)),
    ]
}

/// Returns why a client may not send this request, if so.
fn refusal(access: Access, request: &Request) -> Option<&'static str> {
    let Access::Network { may_write, is_local } = access else { return None };
    if is_local && !names_this_host(request.headers()) {
        return Some(
            "this address answers only requests to localhost, or to an IP address: a proxy must send such a Host header",
        );
    }
    if OWNER_ONLY.iter().any(|path| request.uri().path().starts_with(path)) {
        return Some("this is only allowed on the Unix socket");
    }
    if matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS) {
        return None;
    }
    if !may_write {
        return Some(
            "this address is read-only: use the Unix socket, or start the agent with --http-write true",
        );
    }
    // A browser sends this header with each request that can change something. No page may control an agent.
    if request.headers().contains_key(header::ORIGIN) {
        return Some("requests from web pages can change nothing");
    }
    None
}

fn invalid(error: impl ToString) -> Response {
    problem(StatusCode::UNPROCESSABLE_ENTITY, error.to_string())
}

/// A request body in JSON. The content type does not matter. An error is answered like all others.
struct Input<T>(T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Input<T> {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        let bytes = Bytes::from_request(request, state).await;
        let bytes = bytes.map_err(IntoResponse::into_response)?;
        Json::from_bytes(&bytes).map(|Json(input)| Self(input)).map_err(|error: JsonRejection| {
            problem(StatusCode::BAD_REQUEST, chisme_terminal::with_causes(&error))
        })
    }
}

/// The request for a new key. Its buffer is wiped, and no error quotes it, because it may contain a cookie.
struct Secret(NewKey);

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

fn changed(result: Result<(), ChangeError>) -> Response {
    match result {
        Ok(()) => Json(()).into_response(),
        Err(ChangeError::Record(error @ RecordError::NotRegistered(_))) => {
            problem(StatusCode::NOT_FOUND, error.to_string())
        }
        Err(ChangeError::Stopped(stopped)) => or_stopped::<()>(Err(stopped)),
        Err(error) => invalid(error),
    }
}

fn or_stopped<T: Serialize>(answer: Result<T, Stopped>) -> Response {
    match answer {
        Ok(answer) => Json(answer).into_response(),
        Err(stopped) => problem(StatusCode::SERVICE_UNAVAILABLE, stopped.to_string()),
    }
}

async fn ready(State(shared): State<Shared>) -> Response {
    let cluster = &shared.agent.cluster;
    let ready = cluster.is_ready(READY_ALONE);
    let health = cluster.health();
    let reason = match ready {
        true if health.has_joined => "the node has joined the cluster",
        true => "the node has met nobody: it may be the first one",
        false if health.is_refused => "the cluster refuses this node: `chisme status` says why",
        false => "the node is looking for others",
    };
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(Readiness { ready, reason: reason.to_owned() })).into_response()
}

async fn page() -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
    ];
    (headers, PAGE).into_response()
}

async fn metrics(State(shared): State<Shared>) -> Response {
    let text = shared.agent.metrics.render();
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}

async fn health(State(shared): State<Shared>) -> Json<Health> {
    Json(shared.agent.cluster.health())
}

async fn status(State(shared): State<Shared>) -> Result<Response, Panicked> {
    // In a task, because a reader that waits for its turn must not hold the lock. The task ends with the request.
    let mut task = JoinSet::new();
    task.spawn(panics::isolate_async(async move {
        let _reporting = shared.reporting.lock().await;
        shared.agent.report().await
    }));
    let Some(Ok(report)) = task.join_next().await else { return Err(Panicked) };
    Ok(or_stopped(report?))
}

async fn members(State(shared): State<Shared>) -> Response {
    let snapshot = shared.agent.cluster.snapshot();
    let keys = (0..snapshot.live() + snapshot.departed().len()).collect();
    list(&shared.agent.cluster, snapshot, keys, |snapshot, index| {
        snapshot.members().iter().chain(snapshot.departed()).nth(index).cloned()
    })
}

async fn nodes(State(shared): State<Shared>) -> Response {
    let snapshot = shared.agent.cluster.snapshot();
    let keys = (0..snapshot.live()).collect();
    list(&shared.agent.cluster, snapshot, keys, |snapshot, index: usize| {
        let member = &snapshot.members()[index];
        if member.is_local { None } else { Some(member.name.to_string()) }
    })
}

async fn events(
    State(shared): State<Shared>,
    Query(start): Query<EventsStart>,
    headers: HeaderMap,
) -> Response {
    let known = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let reader = match (known, start.past) {
        (None, Some(count)) => shared.agent.timeline.replay(count),
        _ => shared.agent.timeline.follow(known),
    };
    let stream = futures_util::stream::unfold(reader, async |mut reader| {
        let (id, line) = reader.next().await?;
        let event = Event::default().id(id).event(line.event.to_string()).json_data(&line);
        Some((Ok::<_, Infallible>(event.expect("a line is valid JSON")), reader))
    });
    Sse::new(stream).keep_alive(KeepAlive::new().interval(KEEP_ALIVE)).into_response()
}

async fn messages(
    State(shared): State<Shared>,
    Path(topic): Path<String>,
    headers: HeaderMap,
) -> Response {
    if topic.len() > MAX_TOPIC_BYTES {
        return invalid(MessageError::Topic);
    }
    let known = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let reader = shared.agent.messages.read(topic, known);
    let start = (reader, Duration::ZERO);
    let stream = futures_util::stream::unfold(start, async |(mut reader, patience)| {
        let event = if let Ok(next) = timeout(patience, reader.next()).await {
            let (id, line) = next?;
            let event = Event::default().id(id).event(line.event.as_str()).json_data(&line);
            event.expect("a line is valid JSON")
        } else {
            // An id without a message, at once and in silence. So a client can go on there after it has lost its connection.
            Event::default().id(reader.position())
        };
        Some((Ok::<_, Infallible>(event), (reader, KEEP_ALIVE)))
    });
    Sse::new(stream).into_response()
}

async fn publish(
    State(shared): State<Shared>,
    Path(topic): Path<String>,
    Input(message): Input<PublishRequest>,
) -> Response {
    let cluster = &shared.agent.cluster;
    let published = if message.latest {
        cluster.publish_latest(&topic, message.data).await
    } else {
        cluster.publish(&topic, message.data).await
    };
    match published {
        Ok(()) => Json(()).into_response(),
        Err(PublishError::Stopped(stopped)) => or_stopped::<()>(Err(stopped)),
        Err(PublishError::Message(error @ (MessageError::Busy | MessageError::NotConfirmed))) => {
            problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
        }
        Err(error) => invalid(error),
    }
}

async fn services(State(shared): State<Shared>) -> Response {
    let snapshot = shared.agent.cluster.snapshot();
    let mut keys = Vec::new();
    for instances in snapshot.services().values() {
        keys.extend(InstanceKey::find_all(&snapshot, instances));
    }
    list(&shared.agent.cluster, snapshot, keys, |snapshot, key| key.instance(snapshot))
}

async fn instances(State(shared): State<Shared>, Path(name): Path<String>) -> Response {
    let snapshot = shared.agent.cluster.snapshot();
    let mut instances = snapshot.instances(&name);
    // The same order as `Cluster::instances`, which would take another snapshot.
    instances.shuffle(&mut rand::rng());
    instances.sort_by_key(|one| (!one.member.is_local, one.is_suspected()));
    let keys = InstanceKey::find_all(&snapshot, &instances);
    list(&shared.agent.cluster, snapshot, keys, |snapshot, key| key.instance(snapshot))
}

async fn register(
    State(shared): State<Shared>,
    Path(name): Path<String>,
    Query(Owner { owner }): Query<Owner>,
    Input(offer): Input<Offer>,
) -> Response {
    if let Some(CheckPlan { target: Check::Command(_), .. }) = &offer.check
        && shared.access != Access::Owner
    {
        let error = "checks by exec: are allowed on the Unix socket only";
        return problem(StatusCode::FORBIDDEN, error);
    }
    let owner = owner.unwrap_or_default();
    if owner.len() > MAX_OWNER_BYTES {
        return invalid(format!(
            "the owner is too long: at most {MAX_OWNER_BYTES} bytes are allowed"
        ));
    }
    // The registration is completed even if the client is gone before.
    let services = Arc::clone(&shared.agent.services);
    let registration = async move { services.register(&name, offer, &owner).await };
    match tokio::spawn(panics::isolate_async(registration)).await {
        Ok(Ok(result)) => service_changed(result),
        _ => Panicked.into_response(),
    }
}

fn service_changed(result: Result<(), ServiceError>) -> Response {
    match result {
        Ok(()) => changed(Ok(())),
        Err(ServiceError::Change(error)) => changed(Err(error)),
        Err(error) => problem(StatusCode::CONFLICT, error.to_string()),
    }
}

async fn set_status(
    State(shared): State<Shared>,
    Path(name): Path<String>,
    Query(Owner { owner }): Query<Owner>,
    Input(change): Input<StatusChange>,
) -> Response {
    let services = &shared.agent.services;
    let owner = owner.as_deref();
    let changed = services.set_status(&name, change.status, change.until_restart, owner).await;
    service_changed(changed)
}

async fn deregister(
    State(shared): State<Shared>,
    Path(name): Path<String>,
    Query(Owner { owner }): Query<Owner>,
) -> Response {
    service_changed(shared.agent.services.deregister(&name, owner.as_deref()).await)
}

async fn tags(State(shared): State<Shared>) -> Response {
    Json(&shared.agent.cluster.record().tags).into_response()
}

async fn set_tags(
    State(shared): State<Shared>,
    Input(tags): Input<BTreeMap<String, String>>,
) -> Response {
    let result = shared.agent.cluster.set_tags(tags).await;
    shared.agent.services.save().await;
    changed(result)
}

async fn change_tags(State(shared): State<Shared>, Input(tags): Input<TagChanges>) -> Response {
    let mut set = BTreeMap::new();
    let mut removed = Vec::new();
    for (key, value) in tags {
        match value {
            Some(value) => _ = set.insert(key, value),
            None => removed.push(key),
        }
    }
    let edits = vec![RecordEdit::RemoveTags(removed), RecordEdit::MergeTags(set)];
    let result = shared.agent.cluster.edit_record(RecordEdit::All(edits)).await;
    shared.agent.services.save().await;
    changed(result)
}

async fn connect(State(shared): State<Shared>, Input(request): Input<ConnectRequest>) -> Response {
    if let Err(error) = request.peer.parse::<Seed>() {
        return invalid(error);
    }
    let answer = match shared.agent.cluster.connect(&request.peer).await {
        Ok(report) | Err(ConnectError::NotJoined(report)) => ConnectAnswer {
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

async fn ping(State(shared): State<Shared>, Input(request): Input<PingRequest>) -> Response {
    if let Err(error) = NodeName::parse(&request.name) {
        return invalid(error);
    }
    if request.name == shared.agent.cluster.name().as_str() {
        let error = Some(format!("{} is this node itself", request.name));
        return Json(PingAnswer { rtt_ns: None, error }).into_response();
    }
    let answer = match shared.agent.cluster.ping(&request.name).await {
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

async fn forget(State(shared): State<Shared>, Input(request): Input<ForgetRequest>) -> Response {
    let name = match NodeName::parse(&request.name) {
        Ok(name) => name,
        Err(error) => return invalid(error),
    };
    match shared.agent.cluster.forget(&name).await {
        Ok(true) => Json(()).into_response(),
        Ok(false) => {
            invalid(format!("{name} is not down: only a member that is down can be forgotten"))
        }
        Err(stopped) => or_stopped::<()>(Err(stopped)),
    }
}

async fn refresh(State(shared): State<Shared>) -> Response {
    or_stopped(shared.agent.cluster.refresh_seeds().await)
}

async fn leave(State(shared): State<Shared>) -> Json<()> {
    tracing::info!("leaving: asked by a client");
    shared.agent.cluster.leave().await;
    Json(())
}

async fn block(State(shared): State<Shared>, Input(request): Input<BlockRequest>) -> Response {
    tracing::warn!(addrs = ?request.addrs, "fault injection: these addresses are cut off");
    or_stopped(shared.agent.cluster.block(request.addrs).await)
}

fn key_rows(members: Vec<MemberKeys>) -> Vec<MemberKeysRow> {
    members.into_iter().map(MemberKeysRow::from).collect()
}

async fn keys(State(shared): State<Shared>) -> Response {
    keys_answer(shared.agent.cluster.keys_of_members().await.map(key_rows))
}

async fn add_key(State(shared): State<Shared>, Secret(new): Secret) -> Response {
    let cookie = match &new.cookie {
        Some(text) => match Cookie::new(&text.0) {
            Ok(cookie) => cookie,
            Err(error) => return invalid(error),
        },
        None => {
            // This agent is the one that has to save it.
            let file = shared.agent.cookie_file.lock();
            if let Some(why) = file.other_use() {
                return invalid(format!("{why}: give each cluster a file of its own"));
            }
            Cookie::random()
        }
    };
    let added = shared.agent.cluster.add_key(cookie).await;
    keys_answer(
        added.map(|(key, members)| AddedKey { key: key.to_string(), members: key_rows(members) }),
    )
}

async fn use_key(
    State(shared): State<Shared>,
    Path(key): Path<String>,
    Input(step): Input<KeyStep>,
) -> Response {
    let key: KeyId = match key.parse() {
        Ok(key) => key,
        Err(error) => return invalid(error),
    };
    let cluster = &shared.agent.cluster;
    let members = match step {
        KeyStep::Accept => cluster.share_key(key).await,
        KeyStep::Seal => cluster.use_key(key).await,
        KeyStep::Only => cluster.use_only_key(key).await,
    };
    keys_answer(members.map(key_rows))
}

async fn revoke_key(State(shared): State<Shared>, Path(key): Path<String>) -> Response {
    match key.parse::<KeyId>() {
        Ok(key) => keys_answer(shared.agent.cluster.revoke_key(key).await.map(key_rows)),
        Err(error) => invalid(error),
    }
}

fn keys_answer<T: Serialize>(answer: Result<T, KeyError>) -> Response {
    match answer {
        Ok(answer) => Json(answer).into_response(),
        Err(error @ (KeyError::Stopped(_) | KeyError::Busy)) => {
            problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
        }
        Err(error) => invalid(error),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_path_is_described() {
        let description: serde_json::Value = serde_json::from_str(OPENAPI).expect("JSON");
        let described = description["paths"].as_object().expect("paths").keys().cloned();
        assert_eq!(BTreeSet::from_iter(paths()), described.collect());
    }
}
