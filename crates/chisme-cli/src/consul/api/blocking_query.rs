//! Consul's blocking queries: a request waits until its response would change.
//!
//! Each response has an index. A request that carries this index blocks until the response differs.
//! Consul's index counts writes. Here the low bits are a hash of the response, so the agent keeps
//! no per-client state. The high bits are the time, because some clients ignore a response whose
//! index has not increased.
//!
//! Equal queries share the hash and the bytes of their response: see `agent::catalog::answers`.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::extract::{Extension, FromRequestParts};
use axum::http::header;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use tokio::time::{Instant, timeout_at};

use super::parameters::ConsulQuery;
use crate::agent::AgentState;
use crate::agent::catalog::answers::Answer;
use crate::agent::catalog::versions::{Scope, View};
use crate::agent::catalog::{Listing, Unavailable};
use crate::http::access::Reader;
use crate::http::extract::HandlerState;
use crate::http::json_list::LazyJson;
use crate::http::thread_selection::SharedBody;

/// The number of low bits of an index that hold the response's hash. The remaining bits hold a
/// timestamp. The whole index is limited to 53 bits, because JavaScript rounds larger integers.
const HASH_BITS: u32 = 22;
const MAX_TIME: u64 = (1 << (53 - HASH_BITS)) - 1;

/// The epoch for the timestamp in an index: 1 January 2025.
const EPOCH: Duration = Duration::from_secs(1_735_689_600);

/// A request to an endpoint that supports blocking queries.
pub(crate) struct BlockingQuery {
    pub(super) agent: Arc<AgentState>,
    pub(super) reader: Reader,
    pub(super) query: ConsulQuery,
    /// Equal for the requests that get the same response from the same view.
    key: String,
}

impl FromRequestParts<HandlerState> for BlockingQuery {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &HandlerState) -> Result<Self, Response> {
        let query = ConsulQuery::from_request_parts(parts, state).await?;
        let reader = parts.extensions.get().copied().unwrap_or(Reader::Anonymous);
        let key = format!("{reader:?} {} {}", parts.uri.path(), query.describe_filters());
        Ok(Self { agent: Arc::clone(&state.agent), reader, query, key })
    }
}

impl BlockingQuery {
    /// Responds once the response differs from the one that the client has, or `wait` has elapsed.
    ///
    /// `hash` must use [`index_of`] to hash everything that `body` shows. Both may read only
    /// `scope`, and depend on nothing in the request but its path, its filters and its reader.
    pub(super) async fn respond(
        &self,
        scope: Scope,
        hash: impl Fn(&View) -> u64,
        body: impl Fn(&View) -> LazyJson,
    ) -> Result<Response, Unavailable> {
        let Self { agent, query, key, .. } = self;
        let deadline = Instant::now() + query.wait;
        let watched = match query.near.as_deref() {
            None | Some("_agent") => &scope,
            // The order also depends on the tags of the named node.
            Some(_) => &Scope::Members,
        };
        loop {
            let (view, version) = agent.versions.current(watched)?;
            check_usable(view.listing.clone(), query, &scope)?;
            let answer = agent.answers.get(key, &version, || hash(&view));
            let index = next_index(query.known, answer.hash);
            if query.known != Some(index) || Instant::now() >= deadline {
                return Ok(with_index(index, self.send(&answer, &view, &body).await));
            }
            // Waiting requests must not keep old snapshots and answers in memory.
            drop((view, answer));
            _ = timeout_at(deadline, agent.versions.changed(version)).await;
        }
    }

    /// Sends the shared body, or streams a copy if that does not fit into memory.
    async fn send(
        &self,
        answer: &Answer,
        view: &View,
        body: impl Fn(&View) -> LazyJson,
    ) -> Response {
        let Some(bytes) = self.agent.answers.body(answer, || body(view).parts).await else {
            return body(view).stream(&self.agent.cluster, view.snapshot());
        };
        let headers = [(header::CONTENT_TYPE, "application/json")];
        (Extension(SharedBody(bytes.clone())), headers, bytes).into_response()
    }
}

/// Returns a hash of the response, truncated to fit in the low bits of an index.
pub(super) fn index_of(answer: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    answer.hash(&mut hasher);
    hasher.finish() % (1 << HASH_BITS)
}

/// Returns the client's `known` index if the response is unchanged, and a greater index otherwise.
fn next_index(known: Option<u64>, hash: u64) -> u64 {
    if let Some(known) = known
        && known % (1 << HASH_BITS) == hash
    {
        return known;
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH + EPOCH).unwrap_or_default().as_secs();
    let after_known = (known.unwrap_or(0) >> HASH_BITS) + 1;
    (now.max(after_known).min(MAX_TIME) << HASH_BITS) + hash
}

/// Fails if a client could mistake an unknown result for an empty one.
fn check_usable(listing: Listing, query: &ConsulQuery, scope: &Scope) -> Result<(), Unavailable> {
    let Scope::Service(name) = scope else { return listing.complete().map(drop) };
    listing.check_known(name)?;
    if listing.is_complete || query.select(&listing.snapshot, Some(name)).is_empty() {
        return listing.complete().map(drop);
    }
    listing.with_service(name).map(drop)
}

/// Adds the index and the other headers that Consul clients expect.
fn with_index(index: u64, answer: impl IntoResponse) -> Response {
    let headers = [
        ("x-consul-index", index.to_string()),
        ("x-consul-knownleader", "true".to_owned()),
        ("x-consul-lastcontact", "0".to_owned()),
    ];
    (headers, answer).into_response()
}
