//! What needs a certain operating system.

#[cfg(all(unix, feature = "postgres"))]
pub mod postgres;
