//! Access control for the HTTP API: decides which requests `--http` clients may send.
//!
//! Reads are unauthenticated, like DNS. A write or a message subscription needs a valid token, or
//! without a token file, a connection between two loopback addresses. A write also needs
//! `--http-write true`.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use percent_encoding::percent_decode_str;

use super::errors::problem;
use super::server::Connection;
use crate::agent::AgentState;
use crate::agent::status::refusals::Reason;
use crate::agent::token_file::TokenFile;
use crate::config::tokens::Tokens;

/// The path prefixes that are only allowed on the Unix socket. Candidacies are among them,
/// because a TCP connection can outlive its client.
const SOCKET_ONLY_PATHS: [&str; 4] = ["/v1/keys", "/v1/reload", "/v1/block", "/v1/leaders/"];

/// The path prefix for message subscriptions. Unlike other read requests, subscriptions are
/// restricted, because messages may be confidential.
const MESSAGES_PATH: &str = "/v1/messages/";

/// The path prefixes of the responses that depend on the [`Reader`].
const CHECK_PATHS: [&str; 2] = ["/v1/agent/checks", "/v1/health/"];

/// How often an open subscription checks that its token is still in the token file.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// What a listener's clients are allowed to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Full access. Used for the Unix socket, which only the agent's user can open.
    Full,
    /// Read access and optional write access. Used for `--http`.
    Network {
        /// Whether write requests are allowed. Even then, clients cannot run commands, manage keys
        /// or block addresses.
        may_write: bool,
        /// Whether the listener is bound to a loopback address.
        is_local: bool,
    },
}

/// Whether a client may see the output of health checks, which can contain secrets. Handlers get
/// this as a request extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// The client uses the Unix socket, has a token, or may write without one.
    Trusted,
    Anonymous,
}

/// What a request does, as far as access control is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Read,
    Subscribe,
    Write,
    /// Manages keys, reloads, injects faults or starts a candidacy.
    Administer,
}

/// Why a request is rejected with status 403.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Denied {
    #[error(
        "the Host header must be localhost or an IP address: configure your proxy to send Host: localhost"
    )]
    ForeignHost,
    #[error("this is only allowed on the Unix socket")]
    SocketOnly,
    #[error(
        "this address is read-only: use the Unix socket, or start the agent with --http-write true"
    )]
    ReadOnly,
    #[error("write requests from web pages (with an Origin header) are not allowed")]
    WebPage,
    #[error(
        "without a token, writes and subscriptions are only accepted between two loopback addresses: connect to 127.0.0.1, or start the agent with --http-token-file"
    )]
    NotLoopback,
    #[error(
        "this request needs a token from the agent's --http-token-file: send it as X-Consul-Token, Authorization: Bearer or ?token="
    )]
    MissingToken,
    #[error("the token is not among the valid tokens of the agent's --http-token-file")]
    WrongToken,
}

/// Middleware that rejects unauthorized requests and ends a subscription once its token is revoked.
pub(super) async fn authorize(
    State((agent, access)): State<(Arc<AgentState>, Access)>,
    Extension(connection): Extension<Connection>,
    mut request: Request,
    next: Next,
) -> Response {
    let Access::Network { may_write, is_local } = access else {
        request.extensions_mut().insert(Reader::Trusted);
        return respond(request, next).await;
    };
    let operation = Operation::of(&request);
    let credentials = Credentials::of(&request);
    if agent.token_file.is_none() && !credentials.is_empty() {
        agent.refusals.note_unchecked_token(connection.source);
    }

    if is_local && !is_allowed_host(request.headers()) {
        return Denied::ForeignHost.into_response();
    }
    let verdict = match operation {
        Operation::Read => Ok(()),
        Operation::Administer => Err(Denied::SocketOnly),
        Operation::Write if !may_write => Err(Denied::ReadOnly),
        // Browsers send `Origin` with every write request, so rejecting such requests prevents
        // cross-site request forgery.
        Operation::Write if request.headers().contains_key(header::ORIGIN) => Err(Denied::WebPage),
        Operation::Write | Operation::Subscribe => match &agent.token_file {
            Some(file) => check_token(file, &credentials).await,
            None if !connection.is_loopback() => Err(Denied::NotLoopback),
            // A web page that rebinds its name to a loopback address sends no `Origin` with a GET.
            None if operation == Operation::Subscribe && !is_allowed_host(request.headers()) => {
                Err(Denied::ForeignHost)
            }
            None => Ok(()),
        },
    };
    if let Err(denied) = verdict {
        return denied.into_response();
    }

    let shows_checks = CHECK_PATHS.iter().any(|prefix| request.uri().path().starts_with(prefix));
    let is_trusted = match &agent.token_file {
        // Spare other reads the access to the token file.
        Some(file) => shows_checks && check_token(file, &credentials).await.is_ok(),
        // A web page can reach a loopback address through DNS rebinding.
        None => may_write && connection.is_loopback() && is_allowed_host(request.headers()),
    };
    request.extensions_mut().insert(if is_trusted { Reader::Trusted } else { Reader::Anonymous });

    let response = respond(request, next).await;
    if operation == Operation::Subscribe && response.status().is_success() {
        let revoked = until_revoked(agent, credentials);
        return response.map(|body| Body::from_stream(body.into_data_stream().take_until(revoked)));
    }
    response
}

async fn respond(request: Request, next: Next) -> Response {
    // Accept all `OPTIONS` requests because load balancers use them as health checks.
    if request.method() == Method::OPTIONS {
        return StatusCode::NO_CONTENT.into_response();
    }
    next.run(request).await
}

async fn check_token(file: &TokenFile, credentials: &Credentials) -> Result<(), Denied> {
    if credentials.is_empty() {
        return Err(Denied::MissingToken);
    }
    if credentials.are_in(&*file.read().await) { Ok(()) } else { Err(Denied::WrongToken) }
}

/// Waits until a subscription's token is removed from the token file.
async fn until_revoked(agent: Arc<AgentState>, credentials: Credentials) {
    let Some(file) = &agent.token_file else { return std::future::pending().await };
    loop {
        tokio::time::sleep(TOKEN_CHECK_INTERVAL).await;
        if check_token(file, &credentials).await.is_err() {
            return;
        }
    }
}

impl Operation {
    fn of(request: &Request) -> Self {
        let path = request.uri().path();
        if SOCKET_ONLY_PATHS.iter().any(|prefix| path.starts_with(prefix)) {
            return Self::Administer;
        }
        match *request.method() {
            Method::GET | Method::HEAD if path.starts_with(MESSAGES_PATH) => Self::Subscribe,
            Method::GET | Method::HEAD | Method::OPTIONS => Self::Read,
            _ => Self::Write,
        }
    }
}

impl IntoResponse for Denied {
    fn into_response(self) -> Response {
        let reason = match self {
            Self::ForeignHost | Self::WebPage => Reason::WebPage,
            Self::SocketOnly => Reason::SocketOnly,
            Self::ReadOnly => Reason::ReadOnly,
            Self::NotLoopback => Reason::NotLoopback,
            Self::MissingToken | Self::WrongToken => Reason::Token,
        };
        (Extension(reason), problem(StatusCode::FORBIDDEN, self.to_string())).into_response()
    }
}

/// Returns whether the `Host` header is absent, `localhost` or an IP address. This prevents DNS
/// rebinding, where a web page points its own domain at this host to read the API.
fn is_allowed_host(headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(header::HOST) else { return true };
    let Ok(host) = Authority::try_from(host.as_bytes()) else { return false };
    let host = host.host().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok()
}

/// The tokens from a request's `X-Consul-Token` header, `Authorization` header and `token` query
/// parameter. Only one of them needs to be valid, because a proxy may add its own `Authorization`
/// header.
struct Credentials(Vec<Vec<u8>>);

impl Credentials {
    fn of(request: &Request) -> Self {
        let headers = request.headers();
        let mut tokens = Vec::new();
        tokens.extend(headers.get("x-consul-token").map(|value| value.as_bytes().to_vec()));
        tokens.extend(headers.get(header::AUTHORIZATION).and_then(bearer_token));
        tokens.extend(request.uri().query().and_then(query_token));
        // Drop empty tokens, which some clients send when no token is configured.
        tokens.retain(|token| !token.is_empty());
        Self(tokens)
    }

    const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether one of the presented tokens is valid.
    fn are_in(&self, valid: &Tokens) -> bool {
        self.0.iter().any(|token| valid.contains(token))
    }
}

fn bearer_token(authorization: &HeaderValue) -> Option<Vec<u8>> {
    let (scheme, token) = authorization.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().into())
}

/// Extracts the `token` parameter. `+` is not decoded as a space, since tokens cannot contain
/// spaces.
fn query_token(query: &str) -> Option<Vec<u8>> {
    let token = query.split('&').find_map(|parameter| parameter.strip_prefix("token="))?;
    Some(percent_decode_str(token).collect())
}
