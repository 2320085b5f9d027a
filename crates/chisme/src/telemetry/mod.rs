//! Logging and metrics, through `tracing` and `metrics`.

pub(crate) mod log;
#[cfg(feature = "metrics")]
pub(crate) mod metrics;
