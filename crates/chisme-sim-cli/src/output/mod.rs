//! Command output: `results`, `downs` and `progress` on the terminal, and a `report` as a file.

mod downs;
pub(crate) mod progress;
pub(crate) mod report;
pub(crate) mod results;
