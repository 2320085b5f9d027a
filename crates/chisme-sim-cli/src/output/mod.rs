//! Command output: `results` and `progress` on the terminal, and a `report` as a file.

pub(crate) mod progress;
pub(crate) mod report;
pub(crate) mod results;
