//! Rejects secret files that other users can read or modify.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use chisme_terminal::UsageError;

use crate::process::home_dir::tilde;

/// The permission bits for group and others.
const GROUP_AND_WORLD_BITS: u32 = 0o077;

/// The permission bits for others.
const WORLD_BITS: u32 = 0o007;

/// Fails if users other than the owner can access the file. Read access is tolerated if the current
/// user cannot change the file's mode. `what` names the file in messages.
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
        // Tolerate a mode that we cannot fix, as with secrets mounted by Kubernetes or Docker.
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
