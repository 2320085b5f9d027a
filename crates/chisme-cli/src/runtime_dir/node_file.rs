//! The node file, `NAME.json`, which describes an agent to other processes.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// The maximum size of a [`NodeFile`] in bytes.
const MAX_NODE_FILE_BYTES: u64 = 4096;

/// Describes a running agent to the user's other processes on this host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeFile {
    pub(crate) name: String,
    pub(crate) pid: u32,
    pub(crate) session: String,
    /// The cluster name.
    pub(crate) cluster: String,
    /// The addresses that the node is bound to.
    pub(crate) addrs: Vec<SocketAddr>,
    /// The control socket's file name, relative to the runtime directory.
    pub(crate) socket: String,
    /// The file that the cookie was read from, if any.
    pub(crate) cookie_file: Option<PathBuf>,
}

pub(super) fn read_node(path: &Path) -> Option<NodeFile> {
    if fs::metadata(path).ok()?.len() > MAX_NODE_FILE_BYTES {
        return None;
    }
    let node: NodeFile = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
    // Accept only a plain file name, to prevent path traversal.
    if Path::new(&node.socket).file_name() != Some(node.socket.as_ref()) {
        return None;
    }
    Some(node)
}
