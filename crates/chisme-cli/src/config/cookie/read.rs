//! Reads and validates a cookie from a file or from standard input, and checks that secret files
//! are private.

use std::fs::{Metadata, OpenOptions};
use std::io::Read;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use chisme::Cookie;
use chisme_terminal::{UsageError, io_message};
use rustix::fs::OFlags;

use crate::api::cookie_text::CookieText;
use crate::process::home_dir::tilde;

/// The maximum size of a cookie file in bytes, which is enough for the longest valid cookie plus a
/// byte-order mark and a line ending.
const MAX_COOKIE_FILE_BYTES: u64 = 3 + 1024 + 2;

/// A cookie and its origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoadedCookie {
    pub(crate) cookie: Cookie,
    /// The cookie's source as shown in messages, such as "--cookie" or "cookie file
    /// ~/.chisme.cookie".
    pub(crate) origin: String,
}

/// Reads a cookie file.
pub(crate) fn from_file(path: &Path) -> Result<LoadedCookie, UsageError> {
    let name = name_of(path);
    checked(&read_file(&name, path)?.0, name)
}

/// Returns the name to use for a cookie file in messages.
///
/// If `path` does not look like a path, it is hidden because the user may have passed the cookie
/// itself by mistake.
pub(super) fn name_of(path: &Path) -> String {
    if path.exists() || is_in_folder(path) {
        return format!("cookie file {}", path.display());
    }
    "cookie file (name hidden because it may be a cookie)".to_owned()
}

/// Returns whether `path` has a plausible parent directory. True for `/etc/x`, and for `folder/x`
/// if `folder` exists, but false for `/x` and `x`.
pub(crate) fn is_in_folder(path: &Path) -> bool {
    let Some(folder) = path.parent() else { return false };
    if folder.parent().is_none() {
        return false;
    }
    path.is_absolute() || folder.exists()
}

/// Reads a new cookie from a file, or from stdin if the path is `-`. Also returns the raw text so
/// that the caller can send it to the agent.
pub(crate) fn new_from(path: &Path) -> Result<(LoadedCookie, CookieText), UsageError> {
    if path != Path::new("-") {
        let name = name_of(path);
        let text = read_file(&name, path)?;
        return Ok((checked(&text.0, name)?, text));
    }
    let name = "cookie on standard input".to_owned();
    let text = read_text(&name, std::io::stdin())?;
    Ok((checked(&text.0, name)?, text))
}

/// Reads the text of a cookie file. `what` names the file in error messages.
pub(super) fn read_file(what: &str, path: &Path) -> Result<CookieText, UsageError> {
    // Use `O_NONBLOCK` so that a named pipe is rejected below instead of blocking the open.
    let no_wait = OFlags::NONBLOCK.bits().cast_signed();
    let file = OpenOptions::new().read(true).custom_flags(no_wait).open(path);
    let file = file.map_err(|error| UsageError::new(format!("{what}: {}", io_message(&error))))?;
    // Check the open file rather than the path, which may point to a different file by now.
    let metadata = file
        .metadata()
        .map_err(|error| UsageError::new(format!("{what}: {}", io_message(&error))))?;
    if !metadata.is_file() {
        return Err(UsageError::new(format!("{what} is not a file")));
    }
    check_private(what, path, &metadata)?;
    read_text(what, file)
}

/// Reads cookie text from `source`, stopping one byte past the size limit. `what` names the source
/// in error messages.
pub(super) fn read_text(what: &str, source: impl Read) -> Result<CookieText, UsageError> {
    let mut text = CookieText(String::with_capacity(2 * MAX_COOKIE_FILE_BYTES as usize));
    let read = source.take(MAX_COOKIE_FILE_BYTES + 1).read_to_string(&mut text.0);
    read.map_err(|error| match error.kind() {
        std::io::ErrorKind::InvalidData => UsageError::new(format!("{what} is not text (UTF-8)")),
        _ => UsageError::new(format!("{what}: {}", io_message(&error))),
    })?;
    Ok(text)
}

pub(super) fn checked(text: &str, origin: String) -> Result<LoadedCookie, UsageError> {
    match Cookie::new(text) {
        Ok(cookie) => Ok(LoadedCookie { cookie, origin }),
        Err(problem) => Err(UsageError::new(format!("{origin}: {problem}"))),
    }
}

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
