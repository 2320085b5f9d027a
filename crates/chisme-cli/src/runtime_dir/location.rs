//! Chooses the default runtime directory.
//!
//! A user without a login session gets a directory in `/tmp`, where another user could squat on a
//! predictable name. If `chisme-UID` is owned by someone else, the agent creates
//! `chisme-UID-RANDOM` instead.

use std::env;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::process::getuid;

/// Returns the usual default directory, without checking whether it exists or who owns it.
pub(super) fn preferred() -> PathBuf {
    in_session().unwrap_or_else(in_temp_dir)
}

/// Returns the default directory if it exists.
pub(super) fn existing_default() -> Option<PathBuf> {
    match in_session() {
        Some(path) => path.exists().then_some(path),
        None => find_in_temp_dir(),
    }
}

/// Returns an agent's default runtime directory. If the directory is in `/tmp`, this also tries to
/// create it, falling back to a random name if the usual name is taken.
pub(super) fn default_for_agent() -> PathBuf {
    if let Some(path) = in_session().or_else(find_in_temp_dir) {
        return path;
    }
    let usual = in_temp_dir();
    let created = DirBuilder::new().mode(0o700).create(&usual);
    let is_taken = created.is_err_and(|error| error.kind() == ErrorKind::AlreadyExists);
    if !is_taken || is_own_entry(&usual) {
        return usual;
    }
    let name = format!("chisme-{}-{:016x}", getuid().as_raw(), rand::random::<u64>());
    let other = usual.with_file_name(name);
    tracing::warn!(
        "{} is not a directory owned by this user: using {}",
        usual.display(),
        other.display()
    );
    other
}

/// Returns the directories in which this user's session directory may appear at login.
pub(crate) fn session_parents() -> Vec<PathBuf> {
    let mut parents = session_dirs();
    parents.retain_mut(PathBuf::pop);
    parents
}

/// Returns the candidates for this user's login session directory, in priority order.
fn session_dirs() -> Vec<PathBuf> {
    let mut dirs = Vec::new();
    if let Some(dir) = env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from)
        && dir.is_absolute()
    {
        dirs.push(dir);
    }
    dirs.push(PathBuf::from(format!("/run/user/{}", getuid().as_raw())));
    dirs
}

/// Returns the user id in a directory name of the form `chisme-UID` or `chisme-UID-RANDOM`.
pub(super) fn user_in_name(name: &str) -> Option<u32> {
    let rest = name.strip_prefix("chisme-")?;
    let (user, random) = rest.split_once('-').unwrap_or((rest, ""));
    if !random.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    user.parse().ok()
}

/// Returns whether `path` is a directory that this user owns and that is not world-writable.
pub(super) fn is_ours(path: &Path) -> bool {
    let Ok(metadata) = fs::metadata(path) else { return false };
    metadata.is_dir() && metadata.uid() == getuid().as_raw() && metadata.mode() & 0o002 == 0
}

fn in_session() -> Option<PathBuf> {
    // Check ownership, because `XDG_RUNTIME_DIR` may belong to another user, as after `sudo`.
    let dir = session_dirs().into_iter().find(|dir| is_ours(dir))?;
    Some(dir.join("chisme"))
}

fn in_temp_dir() -> PathBuf {
    env::temp_dir().join(format!("chisme-{}", getuid().as_raw()))
}

/// Finds this user's directory in `/tmp`. If there are several, picks the first by name, so that
/// all processes agree.
fn find_in_temp_dir() -> Option<PathBuf> {
    let usual = in_temp_dir();
    if is_own_entry(&usual) {
        return Some(usual);
    }
    let user = getuid().as_raw();
    let mut own = Vec::new();
    for entry in fs::read_dir(env::temp_dir()).ok()?.flatten() {
        let has_our_name = user_in_name(&entry.file_name().to_string_lossy()) == Some(user);
        if has_our_name && is_own_entry(&entry.path()) {
            own.push(entry.path());
        }
    }
    own.into_iter().min()
}

/// Returns whether `path` is a directory that this user owns. Does not follow symlinks, which any
/// user could have planted.
fn is_own_entry(path: &Path) -> bool {
    let Ok(metadata) = fs::symlink_metadata(path) else { return false };
    metadata.is_dir() && metadata.uid() == getuid().as_raw()
}

/// The systemd service's runtime directory. Client commands fall back to it if the user has no
/// agent.
pub(super) const SYSTEM_DIR: &str = "/run/chisme";
