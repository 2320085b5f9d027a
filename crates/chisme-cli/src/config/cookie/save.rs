//! Saves a rotated cookie: replaces the cookie file atomically, unless another cluster uses that
//! file.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use chisme::Cookie;
use chisme::internal::ClusterName;
use chisme_terminal::io_message;

use super::read::read_text;
use super::sources::CookieSources;
use crate::config::flags::AgentArgs;
use crate::process::disk::{replace_file, sync_parent};
use crate::process::home_dir::tilde;
use crate::runtime_dir::directory::RuntimeDir;

/// Atomically replaces the file at `path` with one containing `cookie`. `known` is the cookie that
/// the agent expects the old file to contain.
fn replace(path: &Path, cookie: &Cookie, known: Option<&Cookie>) -> std::io::Result<()> {
    // Several agents may save to this file at once, and no other user may guess the temporary name.
    replace_file(path, &format!("{:016x}", rand::random::<u64>()), |file| {
        keep_owner(path, file)?;
        file.write_all(cookie.expose_secret())?;
        file.write_all(b"\n")?;
        // Sync first, so that as little time as possible passes between this check and the rename.
        file.sync_all()?;
        expect_no_other_cookie(path, cookie, known)
    })?;
    sync_parent(path)
}

/// Fails if the file contains a strong cookie other than `new` or `known`.
///
/// The operator may have just edited the file to replace a leaked cookie. An attacker who has the
/// leaked cookie must not be able to undo that edit by starting a rotation.
fn expect_no_other_cookie(
    path: &Path,
    new: &Cookie,
    known: Option<&Cookie>,
) -> std::io::Result<()> {
    let Ok(text) = read_text("", File::open(path)?) else { return Ok(()) };
    let Ok(found) = Cookie::new(&text.0) else { return Ok(()) };
    if found.is_weak() || found == *new || known == Some(&found) {
        return Ok(());
    }
    Err(std::io::Error::other("it has another new cookie, which is not in use yet"))
}

/// Copies the old file's owner and mode to the new file, if permitted.
fn keep_owner(old: &Path, new: &File) -> std::io::Result<()> {
    let old = std::fs::metadata(old)?;
    let own = new.metadata()?;
    let has_same_owner = old.uid() == own.uid() && old.gid() == own.gid();
    if !has_same_owner && fchown(new, Some(old.uid()), Some(old.gid())).is_err() {
        // Keep mode 0600. With a different owner or group, the old mode could expose the cookie.
        return Ok(());
    }
    new.set_permissions(old.permissions())
}

/// The file to which a rotated cookie is saved.
#[derive(Debug, Default)]
pub(crate) struct CookieFile {
    /// The file's path, or `None` if the agent cannot replace the file.
    pub(crate) path: Option<PathBuf>,
    /// The file that the cookie was read from, even if it is not writable.
    pub(crate) used: Option<PathBuf>,
    /// The cookie that the agent last saved to the file, or loaded from it as the primary cookie.
    pub(crate) cookie: Option<Cookie>,
    /// The `--runtime-dir` setting.
    runtime_dir: Option<PathBuf>,
    cluster: ClusterName,
}

impl CookieFile {
    pub(crate) fn of(sources: &CookieSources, args: &AgentArgs, cookie: Cookie) -> Self {
        Self {
            path: sources.writable_file(),
            used: sources.used_file(),
            cookie: Some(cookie),
            runtime_dir: args.runtime_dir.clone(),
            cluster: args.cluster.clone(),
        }
    }

    /// Resolves the path again because a reload or a changed symlink may select a different file.
    pub(crate) fn locate(&mut self, sources: &CookieSources) {
        self.path = sources.writable_file();
        self.used = sources.used_file();
    }

    /// Returns an error message if an agent in another cluster also uses this file. Overwriting the
    /// file would destroy that cluster's cookie.
    pub(crate) fn sharing_conflict(&self) -> Option<String> {
        let path = self.path.as_ref()?;
        // Also search the default runtime directory, which other agents may be using.
        for dir in [self.runtime_dir.as_deref(), None] {
            let Ok(dir) = RuntimeDir::find(dir) else { continue };
            if let Some(other) = dir.other_user_of(path, self.cluster.as_str()) {
                return Some(format!(
                    "{} is also the cookie file of {} in cluster {}",
                    tilde(path),
                    other.name,
                    other.cluster
                ));
            }
        }
        None
    }

    /// Replaces the cookie in the file.
    ///
    /// # Errors
    /// Fails if the file is not writable, is shared with another cluster, or contains a new cookie
    /// that the agent has not adopted yet.
    pub(crate) fn save(&mut self, cookie: &Cookie) -> Result<(), String> {
        if let Some(why) = self.sharing_conflict() {
            return Err(why);
        }
        let path = self.path.as_ref().ok_or("this agent has no writable cookie file")?;
        let replaced = replace(path, cookie, self.cookie.as_ref());
        replaced.map_err(|error| format!("{}: {}", path.display(), io_message(&error)))?;
        self.cookie = Some(cookie.clone());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, chown};

    use super::*;

    /// Replaces a cookie file after `prepare` has changed it, and returns the new file's metadata.
    fn rotated(prepare: impl FnOnce(&Path)) -> fs::Metadata {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let path = dir.path().join("cookie");
        fs::write(&path, "the old cookie").expect("write the file");
        prepare(&path);
        let new = Cookie::new("the new cookie").expect("a valid cookie");
        replace(&path, &new, None).expect("replace the file");
        assert_eq!(fs::read_to_string(&path).expect("read the file"), "the new cookie\n");
        fs::metadata(&path).expect("the file exists")
    }

    #[test]
    fn rotated_cookie_file_keeps_its_mode() {
        let read_only = PermissionsExt::from_mode(0o440);
        let file = rotated(|path| fs::set_permissions(path, read_only).expect("set the mode"));
        assert_eq!(file.mode() & 0o777, 0o440);
    }

    #[test]
    #[ignore = "needs root"]
    fn rotated_cookie_file_keeps_its_owner() {
        let file = rotated(|path| chown(path, Some(4747), Some(4748)).expect("set the owner"));
        assert_eq!((file.uid(), file.gid()), (4747, 4748));
    }
}
