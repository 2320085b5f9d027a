//! Finds the token of a request in the three places where Consul's clients put it.

use axum::extract::Request;
use axum::http::{HeaderValue, header};
use percent_encoding::percent_decode_str;

use crate::config::tokens::Tokens;

/// The tokens that a request presents: at most one from each place. One valid token is enough,
/// because a proxy may add an `Authorization` header of its own.
pub(super) struct Credentials(Vec<Vec<u8>>);

impl Credentials {
    pub(super) fn of(request: &Request) -> Self {
        let headers = request.headers();
        let mut tokens = Vec::new();
        tokens.extend(headers.get("x-consul-token").map(|value| value.as_bytes().to_vec()));
        tokens.extend(headers.get(header::AUTHORIZATION).and_then(bearer_token));
        tokens.extend(request.uri().query().and_then(query_token));
        // Some clients always send the header or the parameter, even without a token.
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

/// A `+` stands for itself, because no token has a space.
fn query_token(query: &str) -> Option<Vec<u8>> {
    let token = query.split('&').find_map(|parameter| parameter.strip_prefix("token="))?;
    Some(percent_decode_str(token).collect())
}
