//! Claims a node name in the runtime directory and creates the control socket. A second agent of
//! that name is rejected here.

use std::fs::{self, Permissions};
use std::hash::Hasher;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use chisme::NodeName;
use fnv::FnvHasher;

use super::directory::RuntimeDir;
use super::node_file::{NodeFile, read_node};
use crate::process::disk::replace_file;

/// The longest Unix socket path that all supported systems accept, in bytes.
pub(super) const MAX_SOCKET_PATH: usize = 103;

/// An exclusive claim on a node name in a runtime directory. Dropping the claim removes the control
/// socket and the node file.
#[derive(Debug)]
pub(crate) struct Claim {
    pub(super) json: PathBuf,
    pub(super) socket: PathBuf,
}

impl RuntimeDir {
    /// Claims `name` by creating its control socket with mode 0600.
    ///
    /// # Errors
    ///
    /// Fails if a running agent has already claimed the name in this directory, or if the socket
    /// cannot be created.
    pub(crate) fn claim(&self, name: &NodeName) -> anyhow::Result<(Claim, UnixListener)> {
        let stem = self.stem(name.as_str())?;
        let json = self.path.join(format!("{stem}.json"));
        let socket = self.path.join(format!("{stem}.sock"));
        let lock = self.lock()?;
        if is_listening(&socket) {
            let pid = match read_node(&json) {
                Some(node) => format!(", pid {}", node.pid),
                None => String::new(),
            };
            bail!(
                "{name} is already running on this host{pid}: choose another name, or another \
                 --runtime-dir for another cluster"
            );
        }
        // Create the `Claim` only after checking that the name is free. Otherwise the early return
        // above would drop the `Claim` and delete the running agent's files.
        let claim = Claim { json, socket };
        claim.remove_files();
        let listener = UnixListener::bind(&claim.socket).with_context(|| {
            format!("cannot create the control socket {}", claim.socket.display())
        })?;
        fs::set_permissions(&claim.socket, Permissions::from_mode(0o600))?;
        drop(lock);
        Ok((claim, listener))
    }

    /// Returns the stem for an agent's file names: its name, or a hash of the name if the socket
    /// path would be too long.
    fn stem(&self, name: &str) -> anyhow::Result<String> {
        let room = MAX_SOCKET_PATH.saturating_sub(self.path.as_os_str().len() + "/.json".len());
        if name.len() <= room {
            return Ok(name.to_owned());
        }
        let hashed = hashed_stem(name);
        if hashed.len() > room {
            bail!(
                "the runtime directory {} is too long for a socket in it ({} bytes, at most {}); \
                 choose another with --runtime-dir or CHISME_RUNTIME_DIR",
                self.path.display(),
                self.path.as_os_str().len(),
                MAX_SOCKET_PATH - hashed.len() - "/.json".len()
            );
        }
        Ok(hashed)
    }
}

impl Claim {
    /// Writes this agent's node file.
    pub(crate) fn publish(&self, mut node: NodeFile) -> anyhow::Result<()> {
        node.socket = self.socket.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let json = serde_json::to_vec(&node)?;
        replace_file(&self.json, "json.new", |file| file.write_all(&json))
            .with_context(|| format!("cannot write {}", self.json.display()))
    }

    /// Returns whether the control socket still exists and is in `dir`.
    pub(crate) fn is_in(&self, dir: &RuntimeDir) -> bool {
        self.socket.parent() == Some(&dir.path) && self.socket.exists()
    }

    /// Returns whether this agent's node file exists.
    pub(crate) fn has_node_file(&self) -> bool {
        self.json.exists()
    }

    /// Returns the path of the control socket.
    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }

    /// Returns the path of the state file of an agent that has no data directory.
    pub(crate) fn store_path(&self) -> PathBuf {
        self.json.with_extension("services.saved")
    }

    /// Returns the path of the marker file that records whether this agent had peers.
    pub(crate) fn peer_marker_path(&self) -> PathBuf {
        self.json.with_extension("peers")
    }

    fn remove_files(&self) {
        // Ignore errors, since the files may not exist yet.
        _ = fs::remove_file(&self.json);
        _ = fs::remove_file(&self.socket);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.remove_files();
    }
}

pub(super) fn is_listening(socket: &Path) -> bool {
    UnixStream::connect(socket).is_ok()
}

/// Returns a short file stem for a node name. Unlike std's default hasher, FNV-1a is stable across
/// builds.
pub(crate) fn hashed_stem(name: &str) -> String {
    let mut hasher = FnvHasher::default();
    hasher.write(name.as_bytes());
    format!("~{:016x}", hasher.finish())
}
