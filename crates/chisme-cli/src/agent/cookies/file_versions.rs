//! Detects file changes and waits for writes to settle.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A file that has not changed for this long is assumed to be fully written.
const FILE_SETTLE_TIME: Duration = Duration::from_millis(300);

/// How many times to wait for a file to settle before reading it anyway.
const MAX_AGE_CHECKS: usize = 10;

/// The version of each file in a list, or `None` where the file is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileVersions(Vec<Option<Version>>);

/// A file's inode and ctime. At least one of them changes when the file is replaced, written to or
/// given new permissions.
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

/// Waits until the file has not been modified for [`FILE_SETTLE_TIME`]. Gives up after
/// [`MAX_AGE_CHECKS`] attempts.
pub(crate) async fn until_written(path: &Path) {
    for _ in 0..MAX_AGE_CHECKS {
        let Ok(modified) = path.metadata().and_then(|metadata| metadata.modified()) else {
            return;
        };
        // Don't wait if the modification time is in the future.
        let Ok(age) = modified.elapsed() else { return };
        let Some(rest) = FILE_SETTLE_TIME.checked_sub(age) else { return };
        tokio::time::sleep(rest).await;
    }
}
