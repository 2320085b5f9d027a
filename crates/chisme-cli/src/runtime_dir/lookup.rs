//! Finds the runtime directory in which a client command looks for agents.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::bail;
use rustix::process::getuid;

use super::directory::RuntimeDir;
use super::location::{self, SYSTEM_DIR, is_ours};
use super::no_agent_hint::no_agent_message;

impl RuntimeDir {
    /// Opens the runtime directory for a client command, without creating it.
    ///
    /// The root user may specify another user's directory, unless it is in a world-writable
    /// location such as `/tmp`. An attacker could have created such a directory to capture the
    /// cookies that root sends.
    ///
    /// # Errors
    ///
    /// Same as [`open`](Self::open). A missing directory is reported as "no agent is running".
    pub(crate) fn find(named: Option<&Path>) -> anyhow::Result<Self> {
        let path = match named {
            Some(path) => path.to_owned(),
            None => Self::default_for_command()?,
        };
        let metadata = match fs::symlink_metadata(&path) {
            Ok(metadata) => metadata,
            Err(e) if e.kind() == io::ErrorKind::NotFound => bail!(no_agent_message(&path)),
            // Let `checked` produce the error message.
            Err(_) => return Self::checked(path, getuid().as_raw()),
        };
        // `SYSTEM_DIR` is trusted because only root can create it.
        let is_safe =
            path == Path::new(SYSTEM_DIR) || (named.is_some() && !is_in_public_folder(&path));
        let owner = if getuid().is_root() && is_safe { metadata.uid() } else { getuid().as_raw() };
        Self::checked(path, owner)
    }

    /// Returns the user's default directory. If no agent is running there, falls back to
    /// [`SYSTEM_DIR`], provided that this user may access it.
    fn default_for_command() -> anyhow::Result<PathBuf> {
        let system_dir = PathBuf::from(SYSTEM_DIR);
        let may_use_system_dir =
            is_ours(&system_dir) || (getuid().is_root() && system_dir.exists());
        let Some(own) = location::existing_default() else {
            if may_use_system_dir {
                return Ok(system_dir);
            }
            bail!(no_agent_message(&location::preferred()));
        };
        if may_use_system_dir && Self::checked(own.clone(), getuid().as_raw())?.nodes().is_empty() {
            return Ok(system_dir);
        }
        Ok(own)
    }
}

/// Returns whether `path` is in a world-writable directory such as `/tmp`, where any user could
/// have created it.
fn is_in_public_folder(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else { return true };
    for folder in path.ancestors().skip(1) {
        let Ok(metadata) = fs::metadata(folder) else { return true };
        if metadata.mode() & 0o002 != 0 {
            return true;
        }
        if metadata.uid() == 0 {
            // Only root can create entries in this directory, so the search can stop here.
            return false;
        }
    }
    false
}
