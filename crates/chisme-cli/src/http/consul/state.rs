//! The state of the handlers that need the registered checks.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;

use super::checks::ConsulChecks;
use crate::agent::state::AgentState;
use crate::http::handler_state::HandlerState;

pub(crate) struct ConsulState {
    pub(super) agent: Arc<AgentState>,
    pub(super) consul_checks: Arc<ConsulChecks>,
}

impl FromRequestParts<HandlerState> for ConsulState {
    type Rejection = Infallible;

    async fn from_request_parts(
        parts: &mut Parts,
        state: &HandlerState,
    ) -> Result<Self, Infallible> {
        let checks = parts.extensions.get().expect("the router adds them to each request");
        Ok(Self { agent: Arc::clone(&state.agent), consul_checks: Arc::clone(checks) })
    }
}
