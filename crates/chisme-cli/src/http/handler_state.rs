//! The state that all handlers of a listener share.

use std::sync::Arc;

use tokio::sync::Mutex;

use super::access::Access;
use crate::agent::state::AgentState;

#[derive(Clone)]
pub(super) struct HandlerState {
    pub(super) agent: Arc<AgentState>,
    /// Serializes status reports, so that concurrent clients cannot fill the node's request queue.
    pub(super) reporting: Arc<Mutex<()>>,
    pub(super) access: Access,
}
