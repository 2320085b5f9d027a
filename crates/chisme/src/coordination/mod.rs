//! Leader election and key ownership. The protocol core does the voting on the node's thread. This
//! module provides the API, and requests renewals from the application's runtime, so that a hung
//! application loses its lease.
//!
//! - `quorum`: shared settings and errors
//! - `participation`: the handle to a candidacy in the core, and its renewal task
//! - `leader`: candidacies for a job, and the leadership guard
//! - `proxy`: a candidacy whose work runs in another process, for the agent
//! - `owners`: shards keys across a service's instances

pub(crate) mod leader;
pub(crate) mod owners;
mod participation;
pub(crate) mod proxy;
pub(crate) mod quorum;
