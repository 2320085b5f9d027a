//! The three states of a Consul check.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum CheckStatus {
    Passing,
    /// The service keeps running.
    Warning,
    /// A new check starts here, as in Consul.
    #[default]
    Critical,
}

impl CheckStatus {
    pub(super) fn parse(text: &str) -> Option<Self> {
        serde_json::from_value(text.into()).ok()
    }
}
