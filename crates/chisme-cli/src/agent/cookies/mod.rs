//! Follows changes of the cookie files in a running agent.
//!
//! Cookie files do not change simultaneously across a cluster: Kubernetes takes up to two minutes
//! to update a mounted Secret. An agent therefore only accepts a new cookie at first, and promotes
//! it to primary once all members accept it. The new cookie is not sent to other members, because
//! the old cookie may have leaked.

pub(crate) mod file_versions; // detects that a file has changed
pub(crate) mod laggards; // the members that hold up a change, for the status
pub(crate) mod origins; // where the cookies and seeds came from, for the status
mod replaced; // drops the old cookie after a switch
pub(crate) mod state; // decides which cookies the node accepts, without I/O
mod timing; // timeouts and poll intervals
pub(crate) mod watcher; // reads the files, and applies the state to the node
