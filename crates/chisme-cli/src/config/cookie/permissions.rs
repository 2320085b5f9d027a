//! Rejects secret files that other users can read or modify.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use chisme_terminal::UsageError;

use crate::process::home_dir::tilde;

/// The permission bits of all users except the owner.
const GROUP_AND_WORLD_BITS: u32 = 0o077;

/// Those of users who are neither the owner nor in the group of the file.
const WORLD_BITS: u32 = 0o007;

/// Returns an error if anybody except the owner can read or change a file, and the user of this process could change that.
/// The error starts with `what`.
pub(crate) fn check_private(
    what: &str,
    path: &Path,
    metadata: &Metadata,
) -> Result<(), UsageError> {
    let mode = metadata.mode() & 0o7777;
    if mode & GROUP_AND_WORLD_BITS == 0 {
        return Ok(());
    }
    let user = rustix::process::geteuid();
    let is_ours = user.is_root() || metadata.uid() == user.as_raw();
    let is_read_only = rustix::fs::statvfs(path)
        .is_ok_and(|system| system.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY));
    let may_others_write = mode & 0o022 != 0 && !is_read_only;
    if (!is_ours || is_read_only) && !may_others_write {
        // The secrets of Kubernetes and Docker are such files.
        if mode & WORLD_BITS != 0 {
            tracing::warn!("{what} is readable by every user on this host (mode {mode:04o})");
        }
        return Ok(());
    }
    Err(UsageError::new(format!(
        "{what} is readable by others (mode {mode:04o}); chmod 600 {}",
        tilde(path)
    )))
}
