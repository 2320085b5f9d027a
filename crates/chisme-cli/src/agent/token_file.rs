//! Re-reads `--http-token-file` for each request that needs a token, so edits apply immediately.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::config::tokens::Tokens;

/// How long to wait for the file to be read before refusing the request.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The file containing the tokens that authorize writes.
pub(crate) struct TokenFile {
    path: PathBuf,
    /// Locked during a read so that a hanging disk blocks only one thread.
    last_read: Arc<tokio::sync::Mutex<Option<Read>>>,
    /// The problems found by the last read, kept to avoid logging them again.
    logged: Mutex<Vec<String>>,
}

struct Read {
    started: Instant,
    tokens: Arc<Tokens>,
}

impl TokenFile {
    /// Creates the handle and reads the file once so that problems are logged at startup.
    pub(crate) async fn open(path: PathBuf) -> Self {
        let file = Self { path, last_read: Arc::default(), logged: Mutex::default() };
        file.read().await;
        file
    }

    /// Reads the current tokens and logs any new problems. Cancel safe.
    pub(crate) async fn read(&self) -> Arc<Tokens> {
        let tokens = match timeout(READ_TIMEOUT, self.read_after(Instant::now())).await {
            Ok(Some(tokens)) => tokens,
            _ => Arc::new(Tokens::unreadable(&self.path, "reading it takes too long")),
        };
        let mut logged = self.logged.lock();
        for problem in tokens.problems.iter().filter(|problem| !logged.contains(problem)) {
            tracing::warn!("{problem}");
        }
        logged.clone_from(&tokens.problems);
        tokens
    }

    /// Returns the result of a read that started after `arrival`. All waiting requests share it, so
    /// a flood of wrong tokens delays the right one by at most two reads.
    async fn read_after(&self, arrival: Instant) -> Option<Arc<Tokens>> {
        let mut last_read = Arc::clone(&self.last_read).lock_owned().await;
        if let Some(read) = last_read.as_ref().filter(|read| read.started > arrival) {
            return Some(Arc::clone(&read.tokens));
        }
        let path = self.path.clone();
        let task = spawn_blocking(move || {
            let started = Instant::now();
            let tokens = Arc::new(Tokens::read(&path));
            *last_read = Some(Read { started, tokens: Arc::clone(&tokens) });
            tokens
        });
        task.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn waiting_requests_share_one_read() {
        let file = TokenFile::open("/nonexistent/tokens".into()).await;
        let slow_read = file.last_read.lock().await;
        let requests = join_all((0..20).map(|_| file.read()));
        let (mut results, ()) = tokio::join!(biased; requests, async { drop(slow_read) });
        results.push(file.read().await);
        results.dedup_by(|one, other| Arc::ptr_eq(one, other));
        assert_eq!(results.len(), 2, "only the later request reads the file again");
    }
}
