//! Watches the runtime directory for `siblings` and `control_socket`, and the cookie files for the
//! reloader. They share one inotify instance because the default limit is 128 per user.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::process::os::DirWatch;
use crate::runtime_dir::directory::RuntimeDir;
use crate::runtime_dir::location::session_parents;

/// The delay after a change, so that `rm -r` can finish before the agent creates its files again.
const SETTLE_TIME: Duration = Duration::from_millis(250);

/// The minimum time between rescans, and the poll interval when inotify is unavailable.
const MIN_INTERVAL: Duration = Duration::from_secs(2);

/// The maximum time between rescans. Some changes produce no inotify event, such as a killed
/// sibling or a renamed parent directory.
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// Spawns a task that signals whenever the runtime directory or `files` may have changed. `named`
/// is the `--runtime-dir` setting.
///
/// Call this before the node opens its sockets. The kernel closes a killed process's descriptors
/// from highest to lowest, and closing an inotify instance takes milliseconds. The lifeline sockets
/// must close first, so that peers detect the crash without that delay.
pub(super) fn follow(named: Option<PathBuf>, files: Vec<PathBuf>) -> watch::Sender<()> {
    let changes = watch::Sender::new(());
    let dirs = DirWatch::new().inspect_err(|error| {
        tracing::debug!(%error, "polling the runtime directory, because it cannot be watched");
    });
    tokio::spawn(signal_changes(dirs.ok(), named, files, changes.clone()));
    changes
}

async fn signal_changes(
    dirs: Option<DirWatch>,
    named: Option<PathBuf>,
    files: Vec<PathBuf>,
    changes: watch::Sender<()>,
) {
    let mut has_changed = true;
    loop {
        let watching = dirs.as_ref().filter(|dirs| add_watches(dirs, named.as_deref(), &files));
        changes.send_replace(());
        let Some(dirs) = watching else {
            sleep(MIN_INTERVAL).await;
            continue;
        };
        if has_changed {
            // Rescan once more even without an event, because a login mounts the session directory
            // some time after creating it.
            sleep(MIN_INTERVAL).await;
            has_changed = timeout(Duration::ZERO, dirs.changed(is_relevant)).await.is_ok();
            continue;
        }
        has_changed = timeout(MAX_INTERVAL, dirs.changed(is_relevant)).await.is_ok();
        if has_changed {
            sleep(SETTLE_TIME).await;
        }
    }
}

/// Adds watches for `files` and the runtime directory, creating the directory if needed. Returns
/// false if the runtime directory cannot be watched.
fn add_watches(dirs: &DirWatch, named: Option<&Path>, files: &[PathBuf]) -> bool {
    for file in files {
        // Watch the parents of both the path and its symlink target: Kubernetes swaps a symlink
        // next to the file, whereas an editor may replace the target.
        for path in [std::path::absolute(file), file.canonicalize()].into_iter().flatten() {
            _ = dirs.add(path.parent().unwrap_or(&path));
        }
    }
    if named.is_none() {
        // Watch for logins, which move the default runtime directory. Ignore errors because these
        // paths do not exist on a host without login sessions.
        for parent in session_parents() {
            _ = dirs.add(&parent);
        }
    }
    let Ok(dir) = RuntimeDir::open(named) else { return false };
    dirs.add(dir.path()).is_ok()
}

/// Filters out state files and temporary files, which change with every tag update and health check
/// result.
fn is_relevant(file_name: &str) -> bool {
    !matches!(file_name.rsplit_once('.'), Some((_, "saved" | "new")))
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn directory_is_polled_without_inotify() {
        let (sender, mut changes) = watch::channel(());
        tokio::spawn(signal_changes(None, None, Vec::new(), sender));
        let start = Instant::now();
        for _ in 0..3 {
            changes.changed().await.expect("the task runs");
        }
        assert_eq!(start.elapsed().as_secs(), 2 * MIN_INTERVAL.as_secs());
    }
}
