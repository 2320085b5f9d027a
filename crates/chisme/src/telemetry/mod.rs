//! Reports what the node does, through `tracing` and `metrics`.

pub(crate) mod log;
#[cfg(feature = "metrics")]
pub(crate) mod metrics;
