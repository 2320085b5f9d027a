//! The body of an error response.

use serde::{Deserialize, Serialize};

/// The body of an error response.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Problem {
    /// A human-readable error message.
    pub(crate) error: String,
}
