//! The JSON types that the agent and its clients share: the bodies of the HTTP API, and the output
//! of `--json`.
//!
//! The field names are stable. `http` serves these types, and `client` sends them.

pub(crate) mod cookie_text;
pub(crate) mod events;
pub(crate) mod formats;
pub(crate) mod health;
pub(crate) mod health_check;
pub(crate) mod http_request;
pub(crate) mod json;
pub(crate) mod json_lines;
pub(crate) mod keys;
pub(crate) mod leaders;
pub(crate) mod member_names;
pub(crate) mod members;
pub(crate) mod messages;
pub(crate) mod reload;
pub(crate) mod service_tags;
pub(crate) mod services;
pub(crate) mod status;
