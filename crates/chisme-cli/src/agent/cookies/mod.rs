//! Rules for handling cookie file changes in a running agent. `cookie_watcher` applies them.
//!
//! Cookie files do not change simultaneously across a cluster: Kubernetes takes up to two minutes
//! to update a mounted Secret. An agent therefore only accepts a new cookie at first, and promotes
//! it to primary once all members accept it. The new cookie is not sent to other members, because
//! the old cookie may have leaked.
//!
//! | file | subject |
//! |---|---|
//! | `state` | decides which cookies the node accepts, without I/O |
//! | `file_versions` | detects that a file has changed |

pub(crate) mod file_versions;
pub(crate) mod state;
