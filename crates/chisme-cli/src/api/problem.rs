//! The body of an error response.

use serde::{Deserialize, Serialize};

/// The answer to a request that failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Problem {
    /// The reason, as text for the user.
    pub(crate) error: String,
}
