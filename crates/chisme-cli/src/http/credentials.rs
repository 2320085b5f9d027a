//! Extracts a request's tokens from the three places where Consul clients put them.

use axum::extract::Request;
use axum::http::{HeaderValue, header};
use percent_encoding::percent_decode_str;

use crate::config::tokens::Tokens;

/// The tokens from a request's `X-Consul-Token` header, bearer authorization and `token` parameter.
/// One valid token is enough, because a proxy may add its own `Authorization` header.
pub(super) struct Credentials(Vec<Vec<u8>>);

impl Credentials {
    pub(super) fn of(request: &Request) -> Self {
        let headers = request.headers();
        let mut tokens = Vec::new();
        tokens.extend(headers.get("x-consul-token").map(|value| value.as_bytes().to_vec()));
        tokens.extend(headers.get(header::AUTHORIZATION).and_then(bearer_token));
        tokens.extend(request.uri().query().and_then(query_token));
        // Drop empty tokens, which some clients send when no token is configured.
        tokens.retain(|token| !token.is_empty());
        Self(tokens)
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether one of the presented tokens is valid.
    pub(super) fn are_in(&self, valid: &Tokens) -> bool {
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
