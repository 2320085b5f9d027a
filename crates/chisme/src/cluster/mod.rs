//! The public API: the builder, the `Cluster` handle, and one file per group of methods.

// rustdoc lists the methods of `Cluster` in the order of these modules. The blank lines keep
// rustfmt from sorting them.
pub(crate) mod builder;
pub(crate) mod handle;
pub(crate) mod waiting;

mod addresses;

pub(crate) mod member_watch;

pub(crate) mod event_stream;
pub(crate) mod record;
pub(crate) mod registration;
pub(crate) mod services;
#[cfg(feature = "tower")]
pub(crate) mod tower_discover;

pub(crate) mod messages;

mod cookie_cache;
pub(crate) mod keyring;
pub(crate) mod list_watch;
pub(crate) mod node_name;
pub(crate) mod shutdown;
mod start;
mod stream_adapter;
