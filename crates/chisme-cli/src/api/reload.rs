//! The response of `POST /v1/reload`.

use serde::{Deserialize, Serialize};

/// The result of a successful reload.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Reloaded {
    /// The settings that have changed since the agent started, and only apply after a restart.
    pub(crate) restart_needed: Vec<String>,
    /// Settings that are valid, but probably do not have the intended effect.
    pub(crate) warnings: Vec<String>,
}

impl Reloaded {
    /// Returns one sentence for each setting that needs a restart.
    pub(crate) fn describe_restarts(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for key in &self.restart_needed {
            lines.push(format!(
                "`{key}` has changed, but cannot be reloaded: restart the agent to apply it"
            ));
        }
        lines
    }
}
