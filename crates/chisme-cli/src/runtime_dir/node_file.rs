//! The file `NAME.json`, which describes an agent to other processes.

use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// The maximum size of a [`NodeFile`] in bytes.
const MAX_NODE_FILE_BYTES: u64 = 4096;

/// The description of an agent for other processes of the same user and host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeFile {
    /// Its name.
    pub(crate) name: String,
    /// Its process id.
    pub(crate) pid: u32,
    /// Its session.
    pub(crate) session: String,
    /// The name of its cluster.
    pub(crate) cluster: String,
    /// The addresses that it is bound to.
    pub(crate) addrs: Vec<SocketAddr>,
    /// The file name of its control socket, in the same directory.
    pub(crate) socket: String,
    /// The file from which it has its cookie.
    pub(crate) cookie_file: Option<PathBuf>,
}

/// Writes a file that only this user can read. It is replaced at once, so that readers never see half of it.
pub(crate) fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(".new");
    let unfinished = PathBuf::from(unfinished);
    fs::write(&unfinished, content)?;
    fs::set_permissions(&unfinished, Permissions::from_mode(0o600))?;
    fs::rename(&unfinished, path)
}

pub(super) fn read_node(path: &Path) -> Option<NodeFile> {
    if fs::metadata(path).ok()?.len() > MAX_NODE_FILE_BYTES {
        return None;
    }
    let node: NodeFile = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
    // Accept only a plain file name, so that the path cannot lead to another directory.
    if Path::new(&node.socket).file_name() != Some(node.socket.as_ref()) {
        return None;
    }
    Some(node)
}
