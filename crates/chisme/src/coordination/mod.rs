//! Leader election and key ownership. The core does the voting, on the node's thread. This module
//! is the API, and confirms from the application's runtime that the application still runs.
//!
//! | module | subject |
//! |---|---|
//! | `quorum` | the settings and errors of both features |
//! | `participation` | the handle to one candidacy of the core, and the task that keeps it alive |
//! | `leader` | candidacies for a job, and the guard of a term |
//! | `jobs` | the list of all elections in the cluster |
//! | `owners` | the keys of a service |

pub(crate) mod jobs;
pub(crate) mod leader;
pub(crate) mod owners;
mod participation;
pub(crate) mod quorum;
