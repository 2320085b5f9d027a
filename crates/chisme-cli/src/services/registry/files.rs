//! Reads and writes the state file and its two markers.
//!
//! The state file is in the data directory if that works, and otherwise in the runtime directory.
//! The markers are in the runtime directory, so a reboot removes them:
//!
//! - The *outdated* marker says that the last write failed. It is empty, so that it can be created
//!   on a full disk.
//! - The *running* marker is touched while an agent has results to save, so its modification time
//!   says when that agent last ran, even if it was killed.
//! - The *boot* marker holds a stamp for this boot. A file in the data directory begins with that
//!   stamp if it was written since the host booted, unlike one that was renamed or restored.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::process::disk::{replace_file, sync_parent};

/// The maximum number of bytes to read. The limits on checks, leases and record size keep a valid
/// state file below this size.
const MAX_FILE_BYTES: u64 = 64 * 1024 * 1024;

/// Saved results count only if an agent has run within this time. That is ample for a restart.
pub(super) const MAX_ABSENCE: Duration = Duration::from_secs(30);

/// The paths that the state file has in the agent's directories.
#[derive(Clone, Debug)]
pub(crate) struct StateFiles {
    pub(crate) in_runtime_dir: PathBuf,
    pub(crate) in_data_dir: Option<PathBuf>,
    /// Whether the agent has chosen the data directory. Nobody has asked for it then, so a change
    /// counts as saved even if only the runtime directory has it.
    pub(crate) is_data_dir_default: bool,
}

/// A failed write of the state file.
#[derive(Debug)]
pub(super) struct WriteError {
    pub(super) error: io::Error,
    /// Whether the change counts as saved nevertheless.
    pub(super) is_tolerated: bool,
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
    /// Returns the paths of an agent that has no data directory.
    pub(crate) const fn new(in_runtime_dir: PathBuf) -> Self {
        Self { in_runtime_dir, in_data_dir: None, is_data_dir_default: false }
    }

    /// Returns the path to which the state is saved.
    pub(crate) fn path(&self) -> &Path {
        self.in_data_dir.as_ref().unwrap_or(&self.in_runtime_dir)
    }

    /// Returns the path from which the state is restored. A file in the runtime directory is the
    /// newer one: its agent had no working data directory.
    pub(super) fn newest(&self) -> &Path {
        if self.in_runtime_dir.exists() { &self.in_runtime_dir } else { self.path() }
    }

    /// Returns the content of the [newest](Self::newest) state file, unless there is none, and its
    /// age.
    pub(super) fn read(&self) -> io::Result<(Option<Vec<u8>>, Age)> {
        let path = self.newest();
        let content = read_if_exists(path)?;
        if let Some(bytes) = &content
            && path != self.in_runtime_dir
            && !self.boot_stamp().is_some_and(|stamp| bytes.starts_with(&stamp))
        {
            return Ok((content, Age::BeforeReboot));
        }
        let age = if self.outdated_marker().exists() { Age::Outdated } else { Age::Current };
        Ok((content, age))
    }

    /// Returns whether the saved state has had no agent for longer than [`MAX_ABSENCE`].
    pub(super) fn is_unattended(&self) -> bool {
        let marker = fs::metadata(self.running_marker());
        let Ok(metadata) = marker.or_else(|_| fs::metadata(self.newest())) else { return false };
        let absence = metadata.modified().ok().and_then(|last_ran| last_ran.elapsed().ok());
        // The absence is unknown if the clock has been set back.
        absence.is_none_or(|absence| absence > MAX_ABSENCE)
    }

    /// Notes that the agent is running.
    pub(super) fn touch(&self) {
        // Opening the marker for writing would wake all agents that watch the directory.
        let marker = self.running_marker();
        let opened = File::open(&marker).or_else(|_| File::create(&marker));
        // Ignore errors: the next start then finds a longer absence, which fails closed.
        _ = opened.and_then(|file| file.set_modified(SystemTime::now()));
    }

    /// Replaces the state file, or removes it if `content` is `None`. In a data directory, the
    /// change survives a power loss once this has succeeded.
    pub(super) fn write(&self, content: Option<&[u8]>) -> Result<(), WriteError> {
        let written = self.try_write(content);
        match content {
            Some(_) => self.touch(),
            None => _ = fs::remove_file(self.running_marker()),
        }
        let is_up_to_date = written.is_ok() || self.write_fallback(content);
        // Ignore errors: the marker may already be in the right state, or its disk be read-only.
        if is_up_to_date {
            _ = fs::remove_file(self.outdated_marker());
        } else {
            _ = File::create_new(self.outdated_marker());
        }
        let is_tolerated = is_up_to_date && self.is_data_dir_default;
        written.map_err(|error| WriteError { error, is_tolerated })
    }

    /// Uses the runtime directory while the data directory fails, so that at least a restart keeps
    /// the state. A full disk is a common reason for maintenance. Returns whether that has worked.
    fn write_fallback(&self, content: Option<&[u8]>) -> bool {
        if self.in_data_dir.is_none() {
            return false;
        }
        let updated = update_file(&self.in_runtime_dir, content);
        // Without a file here, the next start reads the outdated one in the data directory.
        updated.is_ok() && (content.is_some() || !self.path().exists())
    }

    fn try_write(&self, content: Option<&[u8]>) -> io::Result<()> {
        let Some(path) = &self.in_data_dir else {
            return update_file(&self.in_runtime_dir, content);
        };
        let stamp = self.boot_stamp().unwrap_or_else(|| self.create_boot_stamp());
        let stamped = content.map(|content| [&stamp, content].concat());
        update_file(path, stamped.as_deref())?;
        // Sync even if the file was up to date, because the previous sync may have failed.
        sync_parent(path)?;
        if self.in_runtime_dir.exists() {
            // The state has moved into the data directory.
            fs::remove_file(&self.in_runtime_dir)?;
        }
        Ok(())
    }

    /// Returns the line in the boot marker, unless the host has rebooted since it was written.
    fn boot_stamp(&self) -> Option<Vec<u8>> {
        let stamp = fs::read(self.boot_marker()).ok()?;
        let is_valid = stamp.starts_with(boot_id().as_bytes()) && stamp.ends_with(b"\n");
        is_valid.then_some(stamp)
    }

    fn create_boot_stamp(&self) -> Vec<u8> {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let stamp = format!("{} {}\n\n", boot_id(), now.as_nanos());
        // Ignore errors: without the marker, a restart counts as a reboot, which fails closed.
        _ = fs::write(self.boot_marker(), &stamp);
        stamp.into_bytes()
    }

    fn boot_marker(&self) -> PathBuf {
        self.in_runtime_dir.with_extension("boot")
    }

    fn running_marker(&self) -> PathBuf {
        self.in_runtime_dir.with_extension("running")
    }

    fn outdated_marker(&self) -> PathBuf {
        self.in_runtime_dir.with_extension("outdated")
    }
}

/// Returns Linux's boot ID, or nothing on other systems. It reveals a reboot that has kept the
/// runtime directory, as some systems do with `/tmp`.
fn boot_id() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    id.trim_end().to_owned()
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
    replace_file(path, "new", |file| file.write_all(content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_is_unattended_after_30_s_or_if_the_clock_was_set_back() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let files = StateFiles::new(dir.path().join("a.saved"));
        assert!(!files.is_unattended());
        files.write(Some(b"state")).expect("write the file");
        let marker = File::open(files.running_marker()).expect("the marker exists");
        let secs = Duration::from_secs;
        let now = SystemTime::now();
        for (last_ran, expected) in
            [(now - secs(25), false), (now - secs(31), true), (now + secs(600), true)]
        {
            marker.set_modified(last_ran).expect("set the time");
            assert_eq!(files.is_unattended(), expected);
        }
    }
}
