//! Opens the data directory, which keeps the state file across reboots.
//!
//! Agents with different names can share the directory. Each has the state file
//! `NAME.state.saved`, and holds a lock on `NAME.lock` while it runs.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail};
use chisme::NodeName;
use chisme_terminal::io_message;
use rustix::process::getuid;

use crate::config::settings::Settings;
use crate::process::disk::sync_parent;
use crate::process::home_dir::{home, no_home};
use crate::runtime_dir::claim::{Claim, hashed_stem};
use crate::services::registry::files::StateFiles;

/// Differs from the extension in the runtime directory, in case both directories are the same.
const STATE_FILE_EXTENSION: &str = "state.saved";

/// Longer node names are hashed, because a file name has at most 255 bytes.
const MAX_STEM_BYTES: usize = 200;

/// Where an agent saves its state.
pub(super) struct Storage {
    pub(super) files: StateFiles,
    pub(super) data_dir: Option<DataDir>,
    /// Why the default data directory is unusable, if it is.
    pub(super) problem: Option<String>,
}

impl Storage {
    /// Locates the state file, and claims it in the data directory.
    ///
    /// # Errors
    /// Fails if `--data-dir` is unusable.
    pub(super) fn open(settings: &Settings, claim: &Claim) -> anyhow::Result<Self> {
        let mut files = StateFiles::new(claim.store_path());
        let mut problem = None;
        let data_dir = match (&settings.args.data_dir, &settings.args.runtime_dir) {
            (Some(path), _) => Some(DataDir::open(path, &settings.name)?),
            // Runtime directories keep agents of the same name apart, and the default could not.
            (None, Some(_)) => None,
            (None, None) => match DataDir::open_default(&settings.name) {
                Ok(dir) => {
                    files.is_data_dir_default = true;
                    Some(dir)
                }
                Err(error) => {
                    problem = Some(format!("tags and services will not survive a reboot: {error}"));
                    None
                }
            },
        };
        let notice = data_dir.as_ref().and_then(|dir| dir.notice.as_ref());
        if let Some(warning) = notice.or(problem.as_ref()) {
            tracing::warn!("{warning}");
        }
        files.in_data_dir = data_dir.as_ref().map(|dir| dir.state_file.clone());
        Ok(Self { files, data_dir, problem })
    }
}

/// One node's claim on a data directory, which lasts until this value is dropped.
pub(super) struct DataDir {
    state_file: PathBuf,
    /// Tells the operator if the node has no state here, but finds state under another name.
    pub(super) notice: Option<String>,
    _lock: File,
}

impl DataDir {
    /// Claims the state file of `name`. Creates the directory with mode 0700 if it is missing.
    ///
    /// # Errors
    /// Fails if the directory is inaccessible, if other users can write to it, or if an agent with
    /// the same name is using it.
    fn open(path: &Path, name: &NodeName) -> anyhow::Result<Self> {
        let path = &std::path::absolute(path)?;
        create(path).map_err(|error| inaccessible(path, &error))?;
        check_private(path)?;

        let stem = stem(name);
        let lock_file = path.join(format!("{stem}.lock"));
        let state_file = lock_file.with_extension(STATE_FILE_EXTENSION);
        let notice = if state_file.exists() { None } else { describe_other_state(path, &stem) };

        // Fall back to reading, so that the agent also starts if the disk has become read-only.
        let lock = File::create(&lock_file)
            .or_else(|error| File::open(&lock_file).or(Err(error)))
            .map_err(|error| inaccessible(path, &error))?;
        // Other errors mean that the file system has no locks.
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
            bail!(
                "another agent named {name} uses the data directory {}: choose another name, or another --data-dir",
                path.display()
            );
        }
        Ok(Self { state_file, notice, _lock: lock })
    }

    /// Claims the folder of `name` below the user's state directory.
    ///
    /// # Errors
    /// Fails like [`open`](Self::open), if the user has no state directory, or if the state file is
    /// unreadable.
    fn open_default(name: &NodeName) -> anyhow::Result<Self> {
        let path = state_home()?.join("chisme").join(stem(name));
        // After `sudo`, the variables may still name the directories of another user.
        let existing = path.ancestors().find_map(|dir| Some((dir, fs::metadata(dir).ok()?)));
        if let Some((dir, metadata)) = existing
            && metadata.uid() != getuid().as_raw()
        {
            bail!("{} belongs to another user: set --data-dir", dir.display());
        }
        let dir = Self::open(&path, name)?;
        match File::open(&dir.state_file).and_then(|mut file| file.read(&mut [0])) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(inaccessible(&path, &error)),
            _ => Ok(dir),
        }
    }
}

fn stem(name: &NodeName) -> String {
    let name = name.as_str();
    if name.len() <= MAX_STEM_BYTES { name.to_owned() } else { hashed_stem(name) }
}

/// Returns the user's state directory, as in the XDG Base Directory Specification.
fn state_home() -> anyhow::Result<PathBuf> {
    if let Some(dir) = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from)
        && dir.is_absolute()
    {
        return Ok(dir);
    }
    let home = home().ok_or_else(|| anyhow!("{}: set --data-dir", no_home()))?;
    Ok(home.join(".local/state"))
}

fn create(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = path.ancestors().take_while(|dir| !dir.exists()).collect();
    if missing.is_empty() && !path.is_dir() {
        return Err(ErrorKind::NotADirectory.into());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    missing.into_iter().try_for_each(sync_parent)
}

/// Fails if another user can replace the state file, whose `exec:` checks the agent would run.
fn check_private(path: &Path) -> anyhow::Result<()> {
    let metadata = fs::metadata(path).map_err(|error| inaccessible(path, &error))?;
    let shown = path.display();
    let user = getuid().as_raw();
    if metadata.uid() != user {
        bail!(
            "the data directory {shown} belongs to user {}, not to {user}: chown it, or give --data-dir a new subdirectory",
            metadata.uid()
        );
    }
    let mode = metadata.mode() & 0o7777;
    if mode & 0o022 != 0 {
        bail!(
            "others can write to the data directory {shown} (mode {mode:04o}): chmod 700 it, or give --data-dir a new subdirectory"
        );
    }
    Ok(())
}

/// Points out the state file of another name, because a new host name also renames the node.
fn describe_other_state(dir: &Path, stem: &str) -> Option<String> {
    let mut files = fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path());
    let other = files.find(|file| file.to_string_lossy().ends_with(STATE_FILE_EXTENSION))?;
    Some(format!(
        "{} belongs to another node name, and was not restored: if this node was renamed, stop it and rename that file to {stem}.{STATE_FILE_EXTENSION}",
        other.display()
    ))
}

fn inaccessible(path: &Path, error: &io::Error) -> anyhow::Error {
    anyhow!(
        "cannot use the data directory {}: {}; repair it, or choose another with --data-dir",
        path.display(),
        io_message(error)
    )
}
