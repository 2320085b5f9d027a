//! The rules for the cookie files of a running agent. `cookie_watcher` applies them.
//!
//! The cookie files of a cluster do not change at the same moment: Kubernetes takes up to two
//! minutes to update a mounted Secret. So an agent first only accepts a new cookie, and makes it
//! the primary cookie once all members accept it. The cookie is not sent to other members, because
//! the old one may have leaked.
//!
//! | file | subject |
//! |---|---|
//! | `state` | decides which cookies the node accepts, without I/O |
//! | `file_versions` | detects that a file has changed |

pub(crate) mod file_versions;
pub(crate) mod state;
