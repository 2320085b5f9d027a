//! The scenario files in this folder, embedded at build time for `chisme-sim` and the playground.
//!
//! The folder is a crate because a package can only contain files below its manifest.

/// The path of each scenario, such as `partitions/bridge`, and its text. Sorted by folder and name.
pub const BUILT_IN: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/scenarios.rs"));
