//! Writes the state file on a dedicated thread so that a slow disk delays only the requests that
//! wait for a save.
//!
//! Each write replaces the whole file with the latest state. Changes that a client is waiting for
//! are written promptly. Other changes, such as probe results, are batched.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use chisme_terminal::io_message;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::files::{StateFiles, WriteError};
use crate::services::clock::within;
use crate::services::desired::state::DesiredState;
use crate::services::desired::step::Revision;

/// The initial delay between writes. The delay doubles, up to [`MAX_PAUSE`], while changes keep
/// arriving or writes keep failing. An isolated check result is thus saved immediately, while a
/// burst of results causes only a few writes.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// If several clients were waiting for the last write, the next write is delayed by this amount per
/// client so that it can batch more changes. This is a form of group commit, like PostgreSQL's
/// `commit_delay`.
const COMMIT_DELAY_PER_CLIENT: Duration = Duration::from_millis(10);
const MAX_COMMIT_DELAY: Duration = Duration::from_millis(500);

/// How long a client waits for its change to be saved. This is short enough that `chisme run` can
/// still renew its lease in time.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often an agent with checks or leases notes that it is running.
const TOUCH_INTERVAL: Duration = Duration::from_secs(1);

/// A handle to the thread that writes the state file. Dropping the last handle stops the thread.
#[derive(Clone, Debug)]
pub(super) struct Store {
    wanted: watch::Sender<Wanted>,
    progress: watch::Receiver<Progress>,
}

/// The reason a change has not been saved yet.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum SaveError {
    #[error("cannot write {}: {reason}", path.display())]
    Write { path: PathBuf, reason: String },
    #[error("the disk has not completed the write within {SAVE_TIMEOUT:?}")]
    Timeout,
}

#[derive(Clone, Debug)]
struct Wanted {
    state: Arc<DesiredState>,
    files: StateFiles,
    /// The number of flushes requested so far. Incrementing it triggers a write.
    flushes: u64,
    /// Whether the next write is the last one.
    is_closed: bool,
}

#[derive(Debug, Default)]
struct Progress {
    saved: Revision,
    /// The value of [`Wanted::flushes`] when the last write began.
    flushes: u64,
    /// The error from the last write, if it failed.
    error: Option<SaveError>,
    /// Whether the last write counts despite its error.
    is_tolerated: bool,
}

impl Store {
    /// Spawns the writer thread, which begins by saving `state`.
    pub(super) fn start(files: StateFiles, state: Arc<DesiredState>) -> io::Result<Self> {
        let (wanted, changes) =
            watch::channel(Wanted { state, files, flushes: 0, is_closed: false });
        let (reporter, progress) = watch::channel(Progress::default());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let thread = std::thread::Builder::new().name("store".to_owned());
        thread.spawn(move || runtime.block_on(keep_saved(changes, reporter)))?;
        Ok(Self { wanted, progress })
    }

    /// Schedules a new revision of the state to be saved.
    pub(super) fn save(&self, state: Arc<DesiredState>) {
        self.wanted.send_modify(|wanted| wanted.state = state);
    }

    /// Sets [`StateFiles::in_runtime_dir`], and rewrites any file that is missing or corrupt.
    pub(super) fn keep_at(&self, path: PathBuf) {
        self.wanted.send_modify(|wanted| wanted.files.in_runtime_dir = path);
    }

    /// Waits until `revision` is on disk. The revision must have been passed to
    /// [`save`](Self::save).
    ///
    /// # Errors
    /// Fails if the write fails or times out. The thread keeps retrying in the background.
    pub(super) async fn saved(&self, revision: Revision) -> Result<(), SaveError> {
        if self.progress.borrow().saved >= revision {
            return Ok(());
        }
        let flushed = self.flush().await;
        // Ignore a failed flush if an earlier write already saved the revision.
        if self.progress.borrow().saved >= revision { Ok(()) } else { flushed }
    }

    /// Performs a final write and stops the thread so that this process cannot overwrite the next
    /// agent's state. Fails in the same cases as [`saved`](Self::saved).
    pub(super) async fn close(&self) -> Result<(), SaveError> {
        self.wanted.send_modify(|wanted| wanted.is_closed = true);
        self.flush().await
    }

    /// Requests a write and waits for its result.
    pub(super) async fn flush(&self) -> Result<(), SaveError> {
        let mut number = 0;
        self.wanted.send_modify(|wanted| {
            wanted.flushes += 1;
            number = wanted.flushes;
        });
        let mut progress = self.progress.clone();
        // Ignore a closed channel, which means that the thread exited after its final write.
        let written = async { _ = progress.wait_for(|progress| progress.flushes >= number).await };
        within(SAVE_TIMEOUT, written).await.ok_or(SaveError::Timeout)?;
        let progress = self.progress.borrow();
        match &progress.error {
            Some(error) if !progress.is_tolerated => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Describes the failure of the last write, if it failed.
    pub(super) fn problem(&self) -> Option<String> {
        let progress = self.progress.borrow();
        let error = progress.error.as_ref()?;
        let event = if progress.is_tolerated { "reboot" } else { "restart" };
        Some(format!("tags and services may not survive a {event}: {error}"))
    }

    /// Returns the data directory, if the agent has chosen it.
    pub(super) fn default_data_dir(&self) -> Option<PathBuf> {
        let files = &self.wanted.borrow().files;
        let dir = files.in_data_dir.as_ref()?.parent()?;
        files.is_data_dir_default.then(|| dir.to_owned())
    }
}

impl Progress {
    fn add(&mut self, written: &Wanted, result: Result<(), WriteError>) {
        self.flushes = written.flushes;
        let Err(WriteError { error, is_tolerated }) = result else {
            self.saved = written.state.revision();
            if self.error.take().is_some() {
                tracing::info!("the tags and services are saved again");
            }
            return;
        };
        self.is_tolerated = is_tolerated;
        if is_tolerated {
            self.saved = written.state.revision();
        }
        let error =
            SaveError::Write { path: written.files.path().into(), reason: io_message(&error) };
        if self.error.is_none() {
            tracing::error!("tags and services may not survive a restart, retrying: {error}");
        }
        self.error = Some(error);
    }
}

async fn keep_saved(mut wanted: watch::Receiver<Wanted>, progress: watch::Sender<Progress>) {
    let mut pause = MIN_PAUSE;
    let mut last_path = wanted.borrow().files.in_runtime_dir.clone();
    loop {
        let written = wanted.borrow_and_update().clone();
        let clients = written.flushes - progress.borrow().flushes;
        let result = written.files.write(written.state.to_file().as_deref());
        let has_failed = result.is_err();
        if !has_failed && written.files.in_runtime_dir != last_path {
            // Remove the old file so that an agent started in that directory cannot load stale
            // state.
            _ = fs::remove_file(&last_path);
            last_path.clone_from(&written.files.in_runtime_dir);
        }
        progress.send_modify(|progress| progress.add(&written, result));
        if written.is_closed {
            return;
        }
        if clients > 1 {
            let clients = u32::try_from(clients).unwrap_or(u32::MAX);
            sleep(COMMIT_DELAY_PER_CLIENT.saturating_mul(clients).min(MAX_COMMIT_DELAY)).await;
        }

        // Wait before the next write, but wake up early if a client requests a flush.
        let mut flushes = wanted.clone();
        let flush = flushes.wait_for(|wanted| wanted.flushes > written.flushes);
        let is_flush = timeout(pause, flush).await.is_ok();
        let Ok(has_changed) = wanted.has_changed() else { return };
        if is_flush {
            continue;
        }
        if has_failed || has_changed {
            pause = (2 * pause).min(MAX_PAUSE);
            continue;
        }
        pause = MIN_PAUSE;
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() {
                return;
            },
            () = keep_touching(&written.files), if written.state.is_monitored() => {}
        }
    }
}

async fn keep_touching(files: &StateFiles) {
    loop {
        sleep(TOUCH_INTERVAL).await;
        files.touch();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::desired::change::Change;
    use crate::services::desired::step::RunTime;

    #[tokio::test]
    async fn closed_store_does_not_overwrite_the_file() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let path = dir.path().join("state.saved");
        let change = Change::ReplaceTags([("zone".to_owned(), "a".to_owned())].into());
        let applied = DesiredState::default().apply(change, RunTime::default()).expect("valid");
        let files = StateFiles::new(path.clone());
        let mut store = Store::start(files, Arc::new(applied.state)).expect("a thread");
        while matches!(store.close().await, Err(SaveError::Timeout)) {}
        assert!(path.exists());

        fs::write(&path, "the successor's").expect("written");
        store.save(Arc::default());
        let ended = async { while store.progress.changed().await.is_ok() {} };
        timeout(Duration::from_secs(60), ended).await.expect("the thread has ended");
        assert_eq!(fs::read_to_string(&path).expect("the file exists"), "the successor's");
    }
}
