//! Detects that a file has changed, and waits until its writer has finished.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// If a file has not changed for this time, nobody is writing it any more.
const FILE_SETTLE_TIME: Duration = Duration::from_millis(300);

/// How often the age of a file is checked. A file that changes for longer is read as it is.
const MAX_AGE_CHECKS: usize = 10;

/// The versions of some files. None for a missing file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileVersions(Vec<Option<Version>>);

/// The inode of a file, and when its content or its mode last changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Version {
    inode: u64,
    changed_s: i64,
    changed_ns: i64,
}

impl FileVersions {
    pub(crate) fn of(files: &[PathBuf]) -> Self {
        Self(files.iter().map(|file| Version::of(file)).collect())
    }
}

impl Version {
    fn of(file: &Path) -> Option<Self> {
        let known = file.metadata().ok()?;
        Some(Self { inode: known.ino(), changed_s: known.ctime(), changed_ns: known.ctime_nsec() })
    }
}

/// Waits until a file has not changed for a moment.
pub(crate) async fn until_written(path: &Path) {
    for _ in 0..MAX_AGE_CHECKS {
        let Ok(modified) = path.metadata().and_then(|metadata| metadata.modified()) else {
            return;
        };
        // A time in the future is no reason to wait.
        let Ok(age) = modified.elapsed() else { return };
        let Some(rest) = FILE_SETTLE_TIME.checked_sub(age) else { return };
        tokio::time::sleep(rest).await;
    }
}
