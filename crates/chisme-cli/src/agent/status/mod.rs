//! What the agent tells operators about itself.

mod bad_hosts; // the members that are lossy or flapping
pub(crate) mod gauges; // the metrics that each scrape computes
pub(crate) mod metrics; // records the other metrics
pub(crate) mod notices; // the latest incident of each kind
mod problems; // what is wrong with this agent now
pub(crate) mod redaction; // removes secrets from error messages
pub(crate) mod refusals; // API requests and DNS queries that were refused
mod report; // the answer to `chisme status`
