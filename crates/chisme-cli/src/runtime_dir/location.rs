//! Chooses the default runtime directory.
//!
//! A user without a login session gets a directory in `/tmp`, where any other user can take a predictable name first. So only
//! ownership counts there: if `chisme-UID` belongs to somebody else, the agent creates `chisme-UID-RANDOM`.

use std::env;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::process::getuid;

/// Returns the default directory as it is when nobody else has taken its name. It may not exist.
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

/// Returns the default directory for an agent. Creates it if it is in the temporary folder, to learn whether the name is free.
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

/// Returns the directories in which a login of this user creates a session directory.
pub(crate) fn session_parents() -> Vec<PathBuf> {
    let mut parents = session_dirs();
    parents.retain_mut(PathBuf::pop);
    parents
}

/// Returns the directories that may belong to a login session of this user, in order of priority.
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

/// Returns whether this is a directory of the user in which other users cannot create anything.
pub(super) fn is_ours(path: &Path) -> bool {
    let Ok(metadata) = fs::metadata(path) else { return false };
    metadata.is_dir() && metadata.uid() == getuid().as_raw() && metadata.mode() & 0o002 == 0
}

fn in_session() -> Option<PathBuf> {
    // The environment may name the directory of another user, for example after `sudo`.
    let dir = session_dirs().into_iter().find(|dir| is_ours(dir))?;
    Some(dir.join("chisme"))
}

fn in_temp_dir() -> PathBuf {
    env::temp_dir().join(format!("chisme-{}", getuid().as_raw()))
}

/// Returns this user's directory in `/tmp`. If two agents have each created one, all processes choose the same.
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

/// Returns whether this is a directory of the user, and not a link to one, which anybody can create.
fn is_own_entry(path: &Path) -> bool {
    let Ok(metadata) = fs::symlink_metadata(path) else { return false };
    metadata.is_dir() && metadata.uid() == getuid().as_raw()
}

/// The directory of an agent that systemd runs. Commands look there if their user has none.
pub(super) const SYSTEM_DIR: &str = "/run/chisme";
