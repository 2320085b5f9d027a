//! Opens the runtime directory, and checks its owner and permissions.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::bail;
use chisme_terminal::system;
use rustix::process::getuid;

use super::location::{self, SYSTEM_DIR, is_ours};
use super::no_agent_hint::no_agent_message;

/// The advice in errors about the directory.
const RUNTIME_DIR_ADVICE: &str = "choose another by --runtime-dir or CHISME_RUNTIME_DIR";

/// The directory. It belongs to this user, and nobody else can write to it.
#[derive(Clone, Debug)]
pub(crate) struct RuntimeDir {
    pub(super) path: PathBuf,
}

/// Returns whether every user can make such a path, as in `/tmp`.
fn is_in_public_folder(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else { return true };
    for folder in path.ancestors().skip(1) {
        let Ok(metadata) = fs::metadata(folder) else { return true };
        if metadata.mode() & 0o002 != 0 {
            return true;
        }
        if metadata.uid() == 0 {
            // Only the superuser makes something here.
            return false;
        }
    }
    false
}

impl RuntimeDir {
    /// Opens the directory that the user has named, or the default one. Creates it with mode 0700 if it is missing.
    ///
    /// # Errors
    /// If it is a symbolic link, belongs to another user, or others can write to it.
    pub(crate) fn open(named: Option<&Path>) -> anyhow::Result<Self> {
        let path = match named {
            Some(path) => path.to_owned(),
            None => location::default_for_agent(),
        };
        if fs::symlink_metadata(&path).is_err_and(|e| e.kind() == io::ErrorKind::NotFound) {
            DirBuilder::new().recursive(true).mode(0o700).create(&path).map_err(|e| {
                let shown = path.display();
                anyhow::anyhow!(
                    "cannot make the runtime directory {shown}: {}; {RUNTIME_DIR_ADVICE}",
                    system(&e)
                )
            })?;
        }
        Self::checked(path, getuid().as_raw())
    }

    /// Opens the directory for a command that looks for agents. Does not create it. The superuser may name the directory of
    /// another user, unless everybody could have made it, as in `/tmp`: that user would get the cookies of the superuser.
    ///
    /// # Errors
    /// As for [`open`](Self::open), and if the directory is missing, because then no agent runs.
    pub(crate) fn find(named: Option<&Path>) -> anyhow::Result<Self> {
        let path = match named {
            Some(path) => path.to_owned(),
            None => Self::default_for_command()?,
        };
        let metadata = match fs::symlink_metadata(&path) {
            Ok(metadata) => metadata,
            Err(e) if e.kind() == io::ErrorKind::NotFound => bail!(no_agent_message(&path)),
            // The check below says what is wrong.
            Err(_) => return Self::checked(path, getuid().as_raw()),
        };
        // Only the superuser can make the directory of the system.
        let is_safe =
            path == Path::new(SYSTEM_DIR) || (named.is_some() && !is_in_public_folder(&path));
        let owner = if getuid().is_root() && is_safe { metadata.uid() } else { getuid().as_raw() };
        Self::checked(path, owner)
    }

    /// Returns the user's default directory if an agent runs there, else that of the system's agent if this user may use it.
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

    fn checked(path: PathBuf, owner: u32) -> anyhow::Result<Self> {
        let shown = path.display();
        let metadata = fs::symlink_metadata(&path).map_err(|e| {
            anyhow::anyhow!(
                "cannot look at the runtime directory {shown}: {}; {RUNTIME_DIR_ADVICE}",
                system(&e)
            )
        })?;
        if !metadata.is_dir() {
            bail!(
                "the runtime directory {shown} is a symbolic link or a file; {RUNTIME_DIR_ADVICE}"
            );
        }
        if metadata.uid() != owner {
            bail!(
                "the runtime directory {shown} belongs to user {}, not to {owner}; {RUNTIME_DIR_ADVICE}",
                metadata.uid()
            );
        }
        let mode = metadata.mode() & 0o7777;
        if mode & 0o022 != 0 {
            bail!(
                "others can write to the runtime directory {shown} (mode {mode:04o}): chmod 700 \
                 it if it is for this alone, or {RUNTIME_DIR_ADVICE}"
            );
        }
        Ok(Self { path })
    }

    /// Returns when an agent last started or ended.
    pub(crate) fn modified(&self) -> Option<SystemTime> {
        fs::metadata(&self.path).and_then(|metadata| metadata.modified()).ok()
    }

    /// Returns the path of the directory.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Locks the directory itself, so that claims and removals do not overlap.
    pub(super) fn lock(&self) -> io::Result<File> {
        let dir = File::open(&self.path)?;
        dir.lock()?;
        Ok(dir)
    }
}
