//! The public API: the builder, the `Cluster` handle, and one file per group of methods.

pub(crate) mod builder;
mod cookie_cache;
pub(crate) mod event_stream;
pub(crate) mod handle;
pub(crate) mod keyring;
pub(crate) mod list_watch;
pub(crate) mod member_watch;
pub(crate) mod messages;
pub(crate) mod record;
pub(crate) mod registration;
pub(crate) mod services;
pub(crate) mod shutdown;
mod start;
mod stream_adapter;
#[cfg(feature = "tower")]
pub(crate) mod tower_discover;
pub(crate) mod waiting;
