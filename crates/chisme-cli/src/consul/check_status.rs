//! The three states of a Consul check.

use serde::{Deserialize, Serialize};

use crate::services::desired::check::Health;

/// A Consul check status, ordered from best to worst.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub(crate) enum CheckStatus {
    Passing,
    /// The instance stays in DNS, but is excluded from `?passing` results.
    Warning,
    /// The initial status of a new check, as in Consul.
    #[default]
    Critical,
}

impl CheckStatus {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        serde_json::from_value(text.into()).ok()
    }
}

impl From<Health> for CheckStatus {
    fn from(health: Health) -> Self {
        match health {
            Health::Passing | Health::Presumed => Self::Passing,
            Health::Warning => Self::Warning,
            Health::Outdated | Health::Starting | Health::Critical => Self::Critical,
        }
    }
}

impl From<CheckStatus> for Health {
    fn from(status: CheckStatus) -> Self {
        match status {
            CheckStatus::Passing => Self::Passing,
            CheckStatus::Warning => Self::Warning,
            CheckStatus::Critical => Self::Critical,
        }
    }
}
