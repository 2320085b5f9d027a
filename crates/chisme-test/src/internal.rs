//! What `chisme-faults` needs to run whole processes on the same simulated network.
//!
//! **Anything here may change in any release.** That crate pins this crate's version.

pub use crate::host::{EPOCH, Owner, new_host};
pub use crate::links::hosts::{HostId, Hosts};
pub use crate::links::state::{LinkFaults, Power, SharedState, State};
