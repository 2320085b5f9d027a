//! The state that all handlers of a listener share.

use std::sync::Arc;

use tokio::sync::Mutex;

use super::access::Access;
use crate::agent::state::AgentState;

/// The state that the handlers share.
#[derive(Clone)]
pub(super) struct HandlerState {
    pub(super) agent: Arc<AgentState>,
    /// Held while the node is asked for its status, so that readers do not fill the node's request queue.
    pub(super) reporting: Arc<Mutex<()>>,
    pub(super) access: Access,
}
