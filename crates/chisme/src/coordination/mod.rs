//! Leader election and key ownership. They use only services and pings, and add nothing to the protocol.
//!
//! | module | subject |
//! |---|---|
//! | `bound` | how many participants a majority is counted of |
//! | `quorum` | whether a majority of them answers this node: its lease |
//! | `candidate` | how a candidate for a job appears as a service |
//! | `election` | the line of candidates, and when the first one may begin |
//! | `leader`, `owners` | the API |

pub(crate) mod bound;
mod candidate;
mod election;
pub(crate) mod leader;
pub(crate) mod owners;
mod quorum;
