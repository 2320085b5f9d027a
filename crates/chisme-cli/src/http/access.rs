//! Access control for the HTTP API: read-only addresses, paths restricted to the Unix socket, and requests from web pages.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Method, header};

/// The paths that only the Unix socket has.
const OWNER_ONLY_PATHS: [&str; 2] = ["/v1/keys", "/v1/block"];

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

/// Returns why a client may not send this request, if so.
pub(super) fn refusal(access: Access, request: &Request) -> Option<&'static str> {
    let Access::Network { may_write, is_local } = access else { return None };
    if is_local && !names_this_host(request.headers()) {
        return Some(
            "the Host header must be localhost or an IP address: configure your proxy to send Host: localhost",
        );
    }
    if OWNER_ONLY_PATHS.iter().any(|path| request.uri().path().starts_with(path)) {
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
        return Some("write requests from web pages (with an Origin header) are not allowed");
    }
    None
}

/// Returns whether a client has addressed this host and not a name in the DNS. A web page can let its own name lead to
/// this host, to read what the agent answers.
pub(crate) fn names_this_host(headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(header::HOST) else { return true };
    let Ok(host) = Authority::try_from(host.as_bytes()) else { return false };
    let host = host.host().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok()
}
