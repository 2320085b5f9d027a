//! Checks that a file with a cookie is closed to other users.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use chisme_terminal::UsageError;
use rustix::fs::{StatVfsMountFlags, statvfs};
use rustix::process::geteuid;

use crate::process::home_dir::tilde;
use crate::process::os::mount_of;

const GROUP_BITS: u32 = 0o070;
const GROUP_WRITE_BIT: u32 = 0o020;
const WORLD_BITS: u32 = 0o007;

/// Fails if other users can access the file, unless that is how the agent gets to read it. Returns
/// a warning if the file is accepted although everybody can read it. `what` names the file in
/// messages.
pub(crate) fn check_private(
    what: &str,
    path: &Path,
    metadata: &Metadata,
) -> Result<Option<String>, UsageError> {
    let mode = metadata.mode() & 0o7777;
    if mode & (GROUP_BITS | WORLD_BITS) == 0 {
        return Ok(None);
    }
    let user = geteuid();
    let is_ours = user.is_root() || metadata.uid() == user.as_raw();
    let is_read_only =
        statvfs(path).is_ok_and(|system| system.f_flag.contains(StatVfsMountFlags::RDONLY));
    let is_for_our_group = !is_ours && mode & GROUP_WRITE_BIT == 0;
    if mode & WORLD_BITS == 0 && (is_read_only || is_for_our_group) {
        return Ok(None);
    }
    // A mounted secret has mode 0644 by default. The root mount does not count, because the
    // systemd unit makes it read-only for the agent alone, while the host's users share it.
    if is_read_only && mount_of(path) != mount_of(Path::new("/")) {
        return Ok(Some(format!(
            "{what} is readable by every user (mode {mode:04o}): mount it with mode 0440, on Kubernetes through `defaultMode` and `fsGroup`"
        )));
    }
    let path = tilde(path);
    let remedy = if is_ours {
        format!("chmod 600 {path}")
    } else {
        format!("as root, run: chown {} {path} && chmod 600 {path}", user.as_raw())
    };
    Err(UsageError::new(format!("{what} is readable by others (mode {mode:04o}); {remedy}")))
}
