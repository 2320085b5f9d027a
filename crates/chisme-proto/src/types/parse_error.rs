//! The error for text that is not a valid name, cookie, key id or enum variant.

/// The error returned when text is not a valid value, such as a node name or a cookie.
///
/// The message says what is allowed. It does not include a cookie.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseError(pub(crate) String);
