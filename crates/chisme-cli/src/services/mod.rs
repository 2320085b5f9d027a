//! This node's own tags, services and health checks. The APIs change them through the `registry`.

pub(crate) mod checks; // runs health checks
pub(crate) mod clock; // timeouts that exclude freezes
pub(crate) mod desired; // the tags, services and health checks, as one value without I/O
pub(crate) mod extras; // the fields of a service that have no effect
pub(crate) mod registry; // owns that value, and publishes and saves it
pub(crate) mod shell; // runs the commands of checks and seeds
