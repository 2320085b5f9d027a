//! Leader election and key ownership. The protocol core does the voting on the node's thread. This
//! module provides the API, and requests renewals only while the application's runtime makes
//! progress, so that a hung application loses its lease.

pub(crate) mod key_guard; // keeps a key on this instance during a request
pub(crate) mod leader; // candidacies for a job, and the leadership guard
pub(crate) mod owners; // shards keys across a service's instances
mod participation; // the handle to a candidacy in the core, and its renewal task
pub(crate) mod proxy; // a candidacy whose work runs in another process, for the agent
pub(crate) mod quorum; // shared settings and errors
