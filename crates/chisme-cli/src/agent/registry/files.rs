//! Reads and writes the state file and its two markers.
//!
//! The state file is in the data directory if that works, and otherwise in the runtime directory.
//! The markers are in the runtime directory, so a reboot removes them:
//!
//! - The *outdated* marker says that the last write failed. It is empty, so that it can be created
//!   on a full disk.
//! - The *boot* marker says that the file in the data directory was written since the host booted.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::process::disk::sync_parent;

/// The maximum number of bytes to read. The limits on checks, leases and record size keep a valid
/// state file below this size.
const MAX_FILE_BYTES: u64 = 64 * 1024 * 1024;

/// The paths that the state file has in the agent's directories.
#[derive(Clone, Debug)]
pub(crate) struct StateFiles {
    pub(crate) in_runtime_dir: PathBuf,
    pub(crate) in_data_dir: Option<PathBuf>,
}

/// How recent the content of a state file is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Age {
    Current,
    /// The last agent could not save its latest changes.
    Outdated,
    BeforeReboot,
}

impl StateFiles {
    /// Returns the path to which the state is saved.
    pub(super) fn path(&self) -> &Path {
        self.in_data_dir.as_ref().unwrap_or(&self.in_runtime_dir)
    }

    /// Returns the content of the state file, unless there is none, and its age.
    pub(super) fn read(&self) -> io::Result<(Option<Vec<u8>>, Age)> {
        let age = if self.outdated_marker().exists() { Age::Outdated } else { Age::Current };
        // A file in the runtime directory is newer: its agent had no working data directory.
        let content = read_if_exists(&self.in_runtime_dir)?;
        let (None, Some(path)) = (&content, &self.in_data_dir) else { return Ok((content, age)) };
        match read_if_exists(path)? {
            Some(content) if !self.has_boot_marker() => Ok((Some(content), Age::BeforeReboot)),
            content => Ok((content, age)),
        }
    }

    /// Replaces the state file, or removes it if `content` is `None`. In a data directory, the
    /// change survives a power loss once this has succeeded.
    pub(super) fn write(&self, content: Option<&[u8]>) -> io::Result<()> {
        let written = self.try_write(content);
        // Ignore errors: the marker may already be in the right state, or its disk be read-only.
        if written.is_ok() || self.write_fallback(content) {
            _ = fs::remove_file(self.outdated_marker());
        } else {
            _ = File::create_new(self.outdated_marker());
        }
        written
    }

    /// Uses the runtime directory while the data directory fails, so that at least a restart keeps
    /// the state. A full disk is a common reason for maintenance. Returns whether that has worked.
    fn write_fallback(&self, content: Option<&[u8]>) -> bool {
        if self.in_data_dir.is_none() || content.is_none() {
            return false;
        }
        update_file(&self.in_runtime_dir, content).is_ok()
    }

    fn try_write(&self, content: Option<&[u8]>) -> io::Result<()> {
        update_file(self.path(), content)?;
        let Some(path) = &self.in_data_dir else { return Ok(()) };
        // Sync even if the file was up to date, because the previous sync may have failed.
        sync_parent(path)?;
        if self.in_runtime_dir.exists() {
            // The state has moved into the data directory.
            fs::remove_file(&self.in_runtime_dir)?;
        }
        if !self.has_boot_marker() {
            // Ignore errors: without the marker, a restart counts as a reboot, which fails closed.
            _ = fs::write(self.boot_marker(), boot_id());
        }
        Ok(())
    }

    fn has_boot_marker(&self) -> bool {
        fs::read(self.boot_marker()).is_ok_and(|id| id == boot_id())
    }

    fn boot_marker(&self) -> PathBuf {
        self.in_runtime_dir.with_extension("boot")
    }

    fn outdated_marker(&self) -> PathBuf {
        self.in_runtime_dir.with_extension("outdated")
    }
}

/// Returns Linux's boot ID, or nothing on other systems. It reveals a reboot that has kept the
/// runtime directory, as some systems do with `/tmp`.
fn boot_id() -> Vec<u8> {
    fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

fn read_if_exists(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let mut content = Vec::new();
    file.take(MAX_FILE_BYTES).read_to_end(&mut content)?;
    Ok(Some(content))
}

/// Atomically replaces the file, or removes it if `content` is `None`. Skips the write if the file
/// is already up to date.
fn update_file(path: &Path, content: Option<&[u8]>) -> io::Result<()> {
    let Some(content) = content else {
        return match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        };
    };
    let has_same_length = fs::metadata(path).is_ok_and(|file| file.len() == content.len() as u64);
    if has_same_length && fs::read(path).is_ok_and(|present| present == content) {
        return Ok(());
    }
    let unfinished = path.with_extension("new");
    let written = write_durably(&unfinished, content).and_then(|()| fs::rename(&unfinished, path));
    if written.is_err() {
        // Remove the temporary file to free its space, in case the disk is full.
        _ = fs::remove_file(&unfinished);
    }
    written
}

/// Writes a file and syncs it to disk. Only the current user can read the file, because check
/// definitions may contain passwords.
fn write_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(content)?;
    // Sync before the rename. Otherwise a power loss could leave an empty state file.
    file.sync_data()
}
